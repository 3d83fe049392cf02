"""A FastAPI application. Prints what its route finds out about its own session."""

import asyncio
import os

from fastapi import FastAPI
from pydantic import PostgresDsn, TypeAdapter
from sqlalchemy import text
from sqlalchemy.ext.asyncio import create_async_engine

url = TypeAdapter(PostgresDsn).validate_python(os.environ["DATABASE_URL"])
app, engine = FastAPI(), create_async_engine(str(url))


@app.get("/")
async def session():
    async with engine.begin() as connection:
        await connection.execute(text("CREATE TABLE IF NOT EXISTS visits ()"))
        return await connection.scalar(text("SELECT current_database()"))


async def send(message):
    print(message.get("body", b"").decode(), end="")


request = {"type": "http", "method": "GET", "path": "/", "query_string": b"", "headers": []}
asyncio.run(app(request, None, send))
