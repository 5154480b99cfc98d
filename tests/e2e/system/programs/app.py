"""A WSGI application."""

import subprocess


def app(_environ, start_response):
    body = subprocess.check_output("./work")
    start_response("200 OK", [])
    return [body]
