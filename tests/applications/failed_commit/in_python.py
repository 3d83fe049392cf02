"""The drivers for Python fail a COMMIT and go on: `in_python.py DRIVER HOST PORT`."""

import asyncio
import sys
from contextlib import closing

MARK = "SET application_name = 'marked'"
CHILD = "INSERT INTO child VALUES (%s)"
PARENT = "INSERT INTO parent VALUES (%s)"
LOOK = "SELECT current_setting('application_name') || ' ' || count(*) FROM child WHERE parent = %s"


def with_psycopg(host: str, port: int) -> None:
    import psycopg

    with psycopg.connect(host=host, port=port, dbname="app", user="app", autocommit=True) as db:
        db.execute(MARK)
        try:
            with db.transaction():
                db.execute(CHILD, (1,))
                print("inserted")
        except psycopg.IntegrityError as error:
            print(error.sqlstate)
        print(db.execute(LOOK, (1,)).fetchone()[0])
        with db.transaction():
            db.execute(CHILD, (2,))
            db.execute(PARENT, (2,))


def with_psycopg2(host: str, port: int) -> None:
    import psycopg2

    with closing(psycopg2.connect(host=host, port=port, dbname="app", user="app")) as db:
        db.autocommit = True  # `with db` is a transaction even so
        cursor = db.cursor()
        cursor.execute(MARK)
        try:
            with db:
                cursor.execute(CHILD, (1,))
                print("inserted")
        except psycopg2.IntegrityError as error:
            print(error.pgcode)
        cursor.execute(LOOK, (1,))
        print(cursor.fetchone()[0])
        with db:
            cursor.execute(CHILD, (2,))
            cursor.execute(PARENT, (2,))


def with_asyncpg(host: str, port: int) -> None:
    import asyncpg

    async def run() -> None:
        db = await asyncpg.connect(host=host, port=port, database="app", user="app")
        await db.execute(MARK)
        try:
            async with db.transaction():
                await db.execute(CHILD % "$1", 1)
                print("inserted")
        except asyncpg.IntegrityConstraintViolationError as error:
            print(error.sqlstate)
        print(await db.fetchval(LOOK % "$1", 1))
        async with db.transaction():
            await db.execute(CHILD % "$1", 2)
            await db.execute(PARENT % "$1", 2)
        await db.close()

    asyncio.run(run())


def with_django(host: str, port: int) -> None:
    import django
    from django.conf import settings
    from django.db import IntegrityError, connection
    from django.db.transaction import atomic

    where = {"HOST": host, "PORT": port, "NAME": "app", "USER": "app"}
    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **where}})
    django.setup()
    with connection.cursor() as cursor:
        cursor.execute(MARK)
        try:
            with atomic():
                cursor.execute(CHILD, (1,))
                print("inserted")
        except IntegrityError as error:
            print(error.__cause__.sqlstate)
        cursor.execute(LOOK, (1,))
        print(cursor.fetchone()[0])
        with atomic():
            cursor.execute(CHILD, (2,))
            cursor.execute(PARENT, (2,))


def with_sqlalchemy(host: str, port: int) -> None:
    from sqlalchemy import create_engine
    from sqlalchemy.exc import IntegrityError

    with create_engine(f"postgresql+psycopg://app@{host}:{port}/app").connect() as db:
        with db.begin():
            db.exec_driver_sql(MARK)
        try:
            with db.begin():
                db.exec_driver_sql(CHILD, (1,))
                print("inserted")
        except IntegrityError as error:
            print(error.orig.sqlstate)
        with db.begin():
            print(db.exec_driver_sql(LOOK, (1,)).scalar())
        with db.begin():
            db.exec_driver_sql(CHILD, (2,))
            db.exec_driver_sql(PARENT, (2,))


if __name__ == "__main__":
    driver, host, port = sys.argv[1:]
    globals()[f"with_{driver}"](host, int(port))
