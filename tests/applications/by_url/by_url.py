"""`by_url.py DRIVER SQL`: runs a statement at DATABASE_URL, with the driver's defaults."""

import asyncio
import os
import sys

URL, (DRIVER, SQL) = os.environ["DATABASE_URL"], sys.argv[1:]

if DRIVER == "psycopg":
    import psycopg

    with psycopg.connect(URL) as session:
        session.execute(SQL)
elif DRIVER == "asyncpg":
    import asyncpg

    async def write():
        await (await asyncpg.connect(URL)).execute(SQL)

    asyncio.run(write())
elif DRIVER == "SQLAlchemy":
    import sqlalchemy

    with sqlalchemy.create_engine(URL).begin() as session:
        session.execute(sqlalchemy.text(SQL))
elif DRIVER == "dj-database-url":
    import dj_database_url
    from django.conf import settings
    from django.db import connection

    settings.configure(DATABASES={"default": dj_database_url.config()})
    connection.cursor().execute(SQL)
