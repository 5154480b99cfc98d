# orders.py
import os
import time

import flask
import psycopg
import tenure

DATABASE_URL = os.environ["DATABASE_URL"]
app = flask.Flask(__name__)


def ask_price(total: int) -> int:
    """Stands for a slow call to another service, whose price depends on the total so far."""
    time.sleep(0.2)
    return 500


def add_item(order_id: int, name: str, token: int) -> int:
    with psycopg.connect(DATABASE_URL, autocommit=True) as db:
        # 1. Shut out every earlier holder of the lock, before you read.
        db.execute("SELECT tenure_admit(%s, %s)", (name, token))
        # 2. Read, and wait. No transaction is open meanwhile.
        row = db.execute("SELECT total FROM orders WHERE id = %s", (order_id,)).fetchone()
        if row is None:
            flask.abort(404)
        total: int = row[0] + ask_price(row[0])
        # 3. Write, unless a later holder has presented its token.
        with db.transaction():
            db.execute("SET LOCAL idle_in_transaction_session_timeout = '5s'")
            db.execute("SELECT tenure_admit(%s, %s)", (name, token))
            update = db.execute("UPDATE orders SET total = %s WHERE id = %s", (total, order_id))
        if update.rowcount == 0:
            flask.abort(404)
        return total


@app.post("/orders/<int:order_id>/items")
def post_item(order_id: int) -> tuple[str, int]:
    name = f"orders/{order_id}"
    try:
        with tenure.campaign(name).leadership(wait=10) as lock:
            total = add_item(order_id, name, lock.token)
    except tenure.LockLost:
        pass  # The fence has accepted the write, so it counts. A retry would add the item twice.
    except tenure.NotElected, tenure.Unavailable:
        return "the lock is busy or unavailable; try again\n", 503
    except psycopg.Error as error:
        if error.sqlstate != "TF001":
            raise
        return "the lock was lost; try again\n", 503
    return f"total {total}\n", 200
