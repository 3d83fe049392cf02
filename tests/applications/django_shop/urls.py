"""/NAME makes a user, if there is none of that name."""

from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path


def sign_up(request, name):
    return HttpResponse(User.objects.get_or_create(username=name)[0].username)


urlpatterns = [path("<name>", sign_up)]
