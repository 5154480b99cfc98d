package tenure;

import java.util.ArrayDeque;
import java.util.Optional;
import java.util.concurrent.Future;

/** Follows who leads an election, over broken connections and from port to port. */
public final class Observer implements AutoCloseable {
    /** A reader that is further behind misses the oldest views. */
    private static final int UNREAD = 1024;

    private static final long FIRST_LINE = 10_000;
    /** A port that lives writes a line every 15 s. */
    private static final long SILENCE = 30_000;

    private final ArrayDeque<View> unread = new ArrayDeque<>();
    private final Port.Request request;
    private final Ports ports;
    private final Runnable stop = this::close;
    // Guarded by unread.
    private boolean closed;
    private TenureException refusal;
    // The rest belongs to the loop.
    private Ports.Search search;
    private Port.Stream stream = () -> {};
    private Future<?> timer = Loop.NEVER;
    private View last;

    Observer(Ports ports, String election) {
        request = Port.Request.get("elections", election, "events");
        this.ports = ports;
        Loop.run(() -> {
            search = ports.fromFirst();
            connect();
        });
        if (!ports.onClose(stop)) {
            close();
        }
    }

    /**
     * Waits until the view differs from the last one. It is {@link View#UNKNOWN} from when a connection breaks until a
     * port says how the election stands; what happened in between is not repeated.
     *
     * @return nothing once this observer is closed
     * @throws TenureException if a port refuses for good
     */
    public Optional<View> next() throws InterruptedException {
        synchronized (unread) {
            while (!closed && unread.isEmpty()) {
                if (refusal != null) {
                    throw refusal;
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
        Loop.run(this::disconnect);
    }

    private void connect() {
        stream = search.port().open(request, this::read, this::broke);
        expectLine(FIRST_LINE);
    }

    private void disconnect() {
        timer.cancel(false);
        stream.close();
    }

    private void expectLine(long millis) {
        timer.cancel(false);
        timer = Loop.after(millis, () -> broke(TenureException.unreachable(search.port(), "it is silent")));
    }

    private void read(String line) {
        expectLine(SILENCE);
        if (line.startsWith(":")) {
            search.works();
        }
        Json event = line.startsWith("data:") ? Json.parse(line.substring("data:".length())) : Json.NOTHING;
        if (!event.text("view").isEmpty()) {
            search.answered();
            tell(View.of(event));
        }
    }

    private void broke(TenureException why) {
        disconnect();
        if (!why.retryable()) {
            synchronized (unread) {
                refusal = why;
                unread.notifyAll();
            }
            return;
        }
        search.failed(why);
        if (last != null || search.triedAll()) {
            tell(View.UNKNOWN);
        }
        timer = Loop.after(search.pause(), this::connect);
    }

    private void tell(View view) {
        if (view.equals(last)) {
            return;
        }
        last = view;
        synchronized (unread) {
            if (unread.size() == UNREAD) {
                unread.remove();
            }
            unread.add(view);
            unread.notifyAll();
        }
    }
}
