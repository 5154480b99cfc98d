package tenure;

import java.net.URI;
import java.net.URISyntaxException;
import java.net.http.HttpClient;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import javax.net.ssl.SSLContext;

/** The ports of one cluster. Share it: its campaigns share threads and connections. */
public final class Client implements AutoCloseable {
    private static final long VIEW_TIMEOUT_MILLIS = 5_000;

    private final Ports ports;
    private final String id;

    Client(List<Port> ports, String id) {
        this.ports = new Ports(ports);
        this.id = id;
    }

    /** A builder whose defaults come from the variables {@code TENURE_HTTP*}. */
    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /** A campaign with the default options. It contends once it is given a body. */
    public Campaign campaign(String election) {
        return campaign(election, Options.defaults());
    }

    /** A campaign with options of its own. */
    public Campaign campaign(String election, Options options) {
        return new Campaign(
                ports, requireName("election", election), requireName("id", options.idOrDefault(id)), options);
    }

    /**
     * Who leads now. Use it to find the leader; only {@link Leadership#check()} allows to act as one.
     *
     * @throws TenureException if no port responds
     */
    public View view(String election) throws InterruptedException {
        var request = Port.Request.get("elections", requireName("election", election));
        var view = new CompletableFuture<View>();
        EventLoop.run(() -> requestView(request, ports.fromLastGood(), false, view));
        try {
            return view.get();
        } catch (ExecutionException e) {
            throw (TenureException) e.getCause();
        }
    }

    /** Follows who leads, beginning with the current state. */
    public Observer observe(String election) {
        return new Observer(ports, requireName("election", election));
    }

    /**
     * Closes all campaigns and observers of this client, and waits for their bodies. It also waits up to a second for
     * the background releases of calls that have given up. Later campaigns end at once with {@link Outcome#STOPPED}. A
     * client that is not closed keeps no JVM alive.
     */
    @Override
    public void close() {
        ports.close();
    }

    boolean isClosed() {
        return ports.isClosed();
    }

    private static void requestView(
            Port.Request request, Ports.Picker picker, boolean anyResponded, CompletableFuture<View> view) {
        picker.port()
                .call(
                        request,
                        VIEW_TIMEOUT_MILLIS,
                        response -> {
                            View parsed = View.of(response);
                            if (parsed.isKnown()) {
                                picker.responded();
                                view.complete(parsed);
                            } else {
                                var cause = TenureException.unreachable(picker.port(), "it does not know the leader");
                                tryNextPort(request, picker, true, view, cause);
                            }
                        },
                        cause -> tryNextPort(request, picker, anyResponded || cause.status() >= 500, view, cause));
    }

    private static void tryNextPort(
            Port.Request request,
            Ports.Picker picker,
            boolean anyResponded,
            CompletableFuture<View> view,
            TenureException cause) {
        boolean mayRetry = picker.mayRetry(cause);
        TenureException mainCause = picker.failed(cause);
        if (cause.is("no_election")) {
            view.complete(View.VACANT);
        } else if (!mayRetry) {
            view.completeExceptionally(cause);
        } else if (!picker.triedAll()) {
            requestView(request, picker, anyResponded, view);
        } else if (anyResponded) {
            view.complete(View.UNKNOWN);
        } else {
            view.completeExceptionally(Ports.allUnreachable(mainCause));
        }
    }

    /** The port validates names, but an empty one would change the path. */
    private static String requireName(String what, String name) {
        if (Objects.requireNonNull(name, what).isEmpty()) {
            throw new IllegalArgumentException("the " + what + " is empty: give it a name");
        }
        return name;
    }

    /** Configures the addresses and credentials. */
    public static final class Builder {
        private String urls;
        private String token;
        private Path tokenFile;
        private Path ca;
        private Path certificate;
        private Path key;
        private SSLContext sslContext;

        Builder(Map<String, String> variables) {
            urls = variables.getOrDefault("TENURE_HTTP", "");
            urls = urls.isBlank() ? "127.0.0.1:7480" : urls;
            tokenFile = path(variables.get("TENURE_HTTP_TOKEN_FILE"));
            ca = path(variables.get("TENURE_HTTP_CA"));
            certificate = path(variables.get("TENURE_HTTP_CERT"));
            key = path(variables.get("TENURE_HTTP_KEY"));
        }

        private static Path path(String value) {
            return value == null || value.isBlank() ? null : Path.of(value);
        }

        /** HTTP ports of one cluster, the nearest first. Each argument may be a list with commas or blanks. */
        public Builder urls(String... list) {
            urls = String.join(",", list);
            return this;
        }

        /** What the port's {@code --http-token-file} holds. */
        public Builder token(String accessToken) {
            token = accessToken.strip();
            tokenFile = null;
            return this;
        }

        /** A copy of the port's {@code --http-token-file}. It is re-read for each request. */
        public Builder tokenFile(Path file) {
            tokenFile = Objects.requireNonNull(file, "file");
            token = null;
            return this;
        }

        /** A PEM file with the certificates to trust, in place of the JVM's. It is re-read for each connection. */
        public Builder ca(Path file) {
            ca = Objects.requireNonNull(file, "file");
            return this;
        }

        /** The client certificate's PEM files, which may be the same file. They are re-read for each connection. */
        public Builder certificate(Path certificateFile, Path keyFile) {
            certificate = Objects.requireNonNull(certificateFile, "certificateFile");
            key = Objects.requireNonNull(keyFile, "keyFile");
            return this;
        }

        /** The TLS setup, for example from a key store or an SSL bundle of Spring. It replaces the PEM files. */
        public Builder sslContext(SSLContext context) {
            sslContext = Objects.requireNonNull(context, "context");
            return this;
        }

        /**
         * Reads the files, and connects to nothing yet.
         *
         * @throws TenureException if a URL or a file cannot be used
         */
        public Client build() {
            List<String> list = Arrays.stream(urls.split("[,\\s]+"))
                    .filter(url -> !url.isEmpty())
                    .toList();
            if (list.stream().anyMatch(url -> url.toLowerCase(Locale.ROOT).startsWith("mem://"))) {
                if (list.size() > 1) {
                    throw invalid("mem:// cannot be combined with other addresses. Name it alone, or remove it");
                }
                return new Client(List.of(MemoryPort.shared()), ThisProcess.id());
            }
            // Before the check for a user, because a store's URL often has one.
            var store = Pattern.compile("(?i)\\s*(?!https?:|tenure)((jdbc:)?[a-z][a-z\\d+.-]*://)")
                    .matcher(urls);
            if (store.lookingAt()) {
                throw invalid(store.group(1) + " names a store, not an HTTP port."
                        + " Run tenure agent --url with the store's URL, and name the agent's --http address here");
            }
            // Before any URL is parsed: a password may hold commas.
            if (urls.contains("@")) {
                throw invalid("a URL has a user or a password in it, which Tenure does not take."
                        + " Give the token in TENURE_HTTP_TOKEN_FILE, token() or tokenFile()");
            }
            List<String> bases = list.stream().map(Builder::base).toList();
            if (bases.isEmpty()) {
                throw invalid("the list of URLs is empty. Name a port, such as http://127.0.0.1:7480");
            }
            if (certificate == null && key != null) {
                throw invalid("TENURE_HTTP_KEY names a key without a certificate. Set TENURE_HTTP_CERT, too");
            }
            if (token != null && !TextFile.isToken(token)) {
                throw invalid("the token is not one word in ASCII. Give what the port's --http-token-file holds");
            }
            String fixed = token;
            Path file = tokenFile;
            Supplier<String> accessToken = () -> file == null ? fixed : TextFile.token(file);
            accessToken.get();
            var http = HttpClient.newBuilder()
                    .version(HttpClient.Version.HTTP_1_1)
                    .proxy(HttpClient.Builder.NO_PROXY)
                    .executor(EventLoop.pool("tenure-http", 2))
                    .sslContext(
                            sslContext != null
                                    ? sslContext
                                    : Tls.context(ca, certificate, key == null ? certificate : key))
                    .build();
            return new Client(
                    bases.stream()
                            .<Port>map(url -> new HttpPort(url, http, accessToken))
                            .toList(),
                    ThisProcess.id());
        }

        /** No message quotes the URL: it may hold a secret. */
        private static String base(String url) {
            String full = url.contains("://") ? url : "http://" + url;
            String scheme = full.substring(0, full.indexOf("://")).toLowerCase(Locale.ROOT);
            if (scheme.startsWith("tenure")) {
                throw invalid("a tenure:// URL names ports that are not HTTP."
                        + " Name the address that a node or tenure agent was given with --http");
            }
            if (!scheme.equals("http") && !scheme.equals("https")) {
                throw invalid("a URL begins with neither http:// nor https://."
                        + " For another store, start tenure agent and name its --http address");
            }
            String malformed = "a URL is not of the form http://HOST:PORT/PATH. Leave out what follows ? or #,"
                    + " and use an address for a host with _ in its name, which Java refuses";
            try {
                var uri = new URI(full);
                if (uri.getHost() == null || uri.getPort() > 0xffff || full.contains("?") || full.contains("#")) {
                    throw invalid(malformed);
                }
                return scheme + "://" + uri.getRawAuthority() + uri.getRawPath().replaceAll("/+$", "");
            } catch (URISyntaxException _) {
                throw invalid(malformed);
            }
        }

        private static TenureException invalid(String cause) {
            return TenureException.permanent("settings", "cannot create a Tenure client: " + cause);
        }
    }
}
