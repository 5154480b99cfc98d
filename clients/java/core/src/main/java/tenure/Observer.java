package tenure;

import java.util.ArrayDeque;
import java.util.Optional;
import java.util.concurrent.Future;

/** Follows who leads an election, over broken connections and from port to port. */
public final class Observer implements AutoCloseable {
    /** A reader that is further behind misses the oldest views. */
    private static final int MAX_UNREAD = 1024;

    private static final long FIRST_LINE_TIMEOUT = 10_000;
    /** A healthy port writes a line every 15 s. */
    private static final long IDLE_TIMEOUT = 30_000;

    private final ArrayDeque<View> unread = new ArrayDeque<>();
    private final Port.Request request;
    private final Ports ports;
    private final Runnable stop = this::close;
    // Guarded by unread.
    private boolean closed;
    private TenureException permanentError;
    // The rest belongs to the loop.
    private Ports.Picker picker;
    private Port.Stream stream = () -> {};
    private Future<?> timer = EventLoop.NO_TIMER;
    private View last;

    Observer(Ports ports, String election) {
        request = Port.Request.get("elections", election, "events");
        this.ports = ports;
        EventLoop.run(() -> {
            picker = ports.fromFirst();
            connect();
        });
        if (!ports.onClose(stop)) {
            close();
        }
    }

    /**
     * Waits until the view differs from the last one. It is {@link View#UNKNOWN} from when a connection breaks until a
     * port sends the current state; what happened in between is not repeated.
     *
     * @return empty once this observer is closed
     * @throws TenureException on a permanent error
     */
    public Optional<View> next() throws InterruptedException {
        synchronized (unread) {
            while (!closed && unread.isEmpty()) {
                if (permanentError != null) {
                    throw permanentError;
                }
                unread.wait();
            }
            return closed ? Optional.empty() : Optional.of(unread.remove());
        }
    }

    @Override
    public void close() {
        synchronized (unread) {
            closed = true;
            unread.notifyAll();
        }
        ports.forget(stop);
        EventLoop.run(this::disconnect);
    }

    private void connect() {
        stream = picker.port().open(request, this::read, this::onBroken);
        resetTimeout(FIRST_LINE_TIMEOUT);
    }

    private void disconnect() {
        timer.cancel(false);
        stream.close();
    }

    private void resetTimeout(long millis) {
        timer.cancel(false);
        timer = EventLoop.after(
                millis, () -> onBroken(TenureException.unreachable(picker.port(), "the event stream timed out")));
    }

    private void read(String line) {
        resetTimeout(IDLE_TIMEOUT);
        if (line.startsWith(":")) {
            picker.resetBackoff();
        }
        Json event = line.startsWith("data:") ? Json.parse(line.substring("data:".length())) : Json.INVALID;
        if (!event.text("view").isEmpty()) {
            picker.responded();
            publish(View.of(event));
        }
    }

    private void onBroken(TenureException cause) {
        disconnect();
        if (!picker.mayRetry(cause)) {
            synchronized (unread) {
                permanentError = cause;
                unread.notifyAll();
            }
            return;
        }
        picker.failed(cause);
        if (last != null || picker.triedAll()) {
            publish(View.UNKNOWN);
        }
        timer = EventLoop.after(picker.backoffMillis(), this::connect);
    }

    private void publish(View view) {
        if (view.equals(last)) {
            return;
        }
        last = view;
        synchronized (unread) {
            if (unread.size() == MAX_UNREAD) {
                unread.remove();
            }
            unread.add(view);
            unread.notifyAll();
        }
    }
}
