"""Email URLs in NOTIFY_URL: what is accepted, what is refused, and where they never go."""

import json
from types import SimpleNamespace
from urllib.parse import unquote

import pytest

from pgha.cluster.procedures.diagnostics.report import _secret_values
from pgha.commands.receivers import parse_receivers
from pgha.commands.smtp_url import parse_smtp_url
from pgha.logs.redaction import Redactor
from pgha.messages.errors import PghaError
from pgha.operations.apply.monitoring import changed_monitor_variables
from pgha.protocol.monitoring import Monitoring
from pgha.protocol.report import parse_json
from pgha.provision.monitoring.monitor import monitor_file
from pgha.settings.load import parse
from pgha.settings.topology import topology

URL = "smtp://me@x.org:hunter2@mail.x.org?to=a@x.org"


def settings_with(urls):
    return parse(f"NOTIFY_URL={urls}\n", source="a test", environ={})


def monitor_json(urls):
    settings = settings_with(urls)
    provision = SimpleNamespace(settings=settings, topology=topology(settings), env="")
    return monitor_file(provision).reveal()


@pytest.mark.parametrize("user", ["me@x.org", "me%40x.org"])
@pytest.mark.parametrize("password", ["BK+a/9=", "a#b?c@d:e&f,[g", "ab%20cd", "100%25", "pä%2F"])
def test_a_password_needs_only_its_spaces_and_percent_signs_encoded(user, password):
    text = settings_with(f"smtp://{user}:{password}@mail.x.org?to=a@x.org").notify_url.reveal()
    (receiver,) = parse_receivers(text)
    url = parse_smtp_url(receiver.url)
    assert (url.user, url.sender, url.host) == ("me@x.org", "me@x.org", "mail.x.org")
    assert url.password == unquote(password)


@pytest.mark.parametrize(
    ("start", "wanted"),
    [
        ("smtp://h?", ("h", 587, "starttls")),
        ("smtps://h/?", ("h", 465, "implicit")),
        ("smtp://h:465?", ("h", 465, "implicit")),
        ("smtp://[fd00::1]:2525?", ("fd00::1", 2525, "starttls")),
        ("smtp://h?tls=off&", ("h", 25, "off")),
    ],
)
def test_the_scheme_and_the_port_select_tls(start, wanted):
    url = parse_smtp_url(f"{start}fromAddress=f@x.org&toAddresses=a+b@x.org,c%40x.org&to=d@x.org")
    assert (url.host, url.port, url.tls) == wanted
    assert (url.sender, url.recipients) == ("f@x.org", ("a+b@x.org", "c@x.org", "d@x.org"))


def test_each_address_is_a_receiver_beside_the_webhooks():
    found = parse_receivers(f"https://ntfy.sh/a,{URL},b@x.org https://h/b")
    labels = ["ntfy", "email to a@x.org", "email to b@x.org", "webhook"]
    assert ([each.label for each in found], len({each.key for each in found})) == (labels, 4)


@pytest.mark.parametrize(
    ("url", "advice"),
    [
        (URL.replace("hunter2", "hunter2 abcd"), "%20 for a space"),
        (URL.replace("hunter2", "hunter2%"), "%25 for a percent sign"),
        (URL.replace("me@x.org:", ""), "both USER and PASSWORD"),
        (URL.replace("me@x.org", "apikey"), "from=ops@"),
        (URL.replace("mail.x.org", "localhost"), "the nodes can reach"),
        (URL.replace("mail.x.org", "h:99999"), "of the form"),
        (URL.replace("mail.x.org", "a..b"), "of the form"),
        (URL.replace("smtp", "mailtos"), "of the form smtp://"),
        (URL.partition("?")[0], "?to=ADDRESS"),
        (f"{URL}%0D%0ADATA", "to=ops@"),
        (f"{URL}&hunter2", "no parameters other than"),
        (f"{URL}&tls=off", "without a login"),
        (f"{URL}&ca=/etc/ca.pem", "PEM certificate"),
        (f"{URL}&ca=abcd", "PEM certificate"),
        (f"{URL}&ca=", "PEM certificate"),
        ("smtps://h?to=a@x.org&from=a@x.org&tls=off", "only in an smtp://"),
        (f"mail+{URL}", "prefix"),
        (f"webhook+{URL}", "smtps:// URLs"),
    ],
)
def test_a_bad_url_is_refused_without_showing_it(url, advice):
    with pytest.raises(PghaError) as refusal:
        settings_with(url)
    said = f"{refusal.value} {vars(refusal.value)}"
    assert (advice in said, "hunter2" in said, refusal.value.exit_code) == (True, False, 2)


@pytest.mark.parametrize("others", ["", "https://ntfy.sh/a https://h/b"])
def test_an_older_image_finds_only_the_webhooks_in_monitor_json(others):
    urls = f"{URL} {others}".strip()
    text = monitor_json(urls)
    assert parse_json(text, Monitoring).notify_urls == urls
    old = json.dumps({**json.loads(text), "all_receivers": ""})
    assert parse_receivers(parse_json(old, Monitoring).notify_urls) == parse_receivers(others)
    assert "hunter2" not in old
    changed = changed_monitor_variables(text, monitor_json(urls.replace("hunter2", "other")))
    assert [*changed] == [("NOTIFY_URL", "***", "***")]


def test_a_report_masks_the_password_by_itself():
    context = SimpleNamespace(settings=settings_with(URL))
    login = parse_smtp_url(URL).login_lines("PLAIN")[0]
    assert Redactor(_secret_values(context), None).text(f"hunter2, {login}") == "***, ***"
