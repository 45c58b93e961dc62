"""POST /NOTE has the worker store a note, and GET lists them."""
from wsgiref.simple_server import make_server

from celery import Celery
from redis import Redis

app = Celery("notes", broker="redis://db")


@app.task
def store(note):
    Redis("db").rpush("notes", note)


def serve(request, respond):
    if request["REQUEST_METHOD"] == "POST":
        store.delay(request["PATH_INFO"])

    respond("200 OK", [])
    return Redis("db").lrange("notes", 0, -1)


if __name__ == "__main__":
    make_server("", 80, serve).serve_forever()
