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
import javax.net.ssl.SSLContext;

/** The ports of one cluster. Share it: its campaigns share threads and connections. */
public final class Client implements AutoCloseable {
    private static final long QUESTION_MILLIS = 5_000;

    private final Ports ports;
    private final String id;

    Client(List<Port> ports, String id) {
        this.ports = new Ports(ports);
        this.id = id;
    }

    /** What the builder is not told, it takes from the variables {@code TENURE_HTTP*}. */
    public static Builder builder() {
        return new Builder(System.getenv());
    }

    /** A campaign with the default options. It contends once it is given a body. */
    public Campaign campaign(String election) {
        return campaign(election, Options.defaults());
    }

    /** A campaign with options of its own. */
    public Campaign campaign(String election, Options options) {
        return new Campaign(ports, named("election", election), named("id", options.idOr(id)), options);
    }

    /**
     * Who leads now. Use it to find the leader; only {@link Leadership#check()} allows to act as one.
     *
     * @throws TenureException if each port was asked and none has answered
     */
    public View view(String election) throws InterruptedException {
        var question = Port.Request.get("elections", named("election", election));
        var view = new CompletableFuture<View>();
        Loop.run(() -> ask(question, ports.fromLastGood(), false, view));
        try {
            return view.get();
        } catch (ExecutionException e) {
            throw (TenureException) e.getCause();
        }
    }

    /** Follows who leads, beginning with how the election stands. */
    public Observer observe(String election) {
        return new Observer(ports, named("election", election));
    }

    /**
     * Closes all campaigns and observers of this client, and waits for their bodies. Later campaigns end at once with
     * {@link Outcome#STOPPED}. A client that is not closed keeps no JVM alive.
     */
    @Override
    public void close() {
        ports.close();
    }

    boolean isClosed() {
        return ports.isClosed();
    }

    private static void ask(Port.Request question, Ports.Search search, boolean heard, CompletableFuture<View> view) {
        search.port()
                .ask(
                        question,
                        QUESTION_MILLIS,
                        answer -> {
                            View told = View.of(answer);
                            if (told.isKnown()) {
                                search.answered();
                                view.complete(told);
                            } else {
                                var why = TenureException.unreachable(search.port(), "it does not know who leads");
                                askNext(question, search, true, view, why);
                            }
                        },
                        why -> askNext(question, search, heard || why.status() >= 500, view, why));
    }

    private static void askNext(
            Port.Request question,
            Ports.Search search,
            boolean heard,
            CompletableFuture<View> view,
            TenureException why) {
        search.failed(why);
        if (why.is("no_election")) {
            view.complete(View.VACANT);
        } else if (!why.retryable()) {
            view.completeExceptionally(why);
        } else if (!search.triedAll()) {
            ask(question, search, heard, view);
        } else if (heard) {
            view.complete(View.UNKNOWN);
        } else {
            view.completeExceptionally(Ports.noAnswer(why));
        }
    }

    /** The port judges names; an empty one would only make another path. */
    private static String named(String what, String name) {
        if (Objects.requireNonNull(name, what).isEmpty()) {
            throw new IllegalArgumentException("the " + what + " is empty: give it a name");
        }
        return name;
    }

    /** Says where the ports are, and how to get in. */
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
        public Builder token(String secret) {
            token = secret.strip();
            tokenFile = null;
            return this;
        }

        /** A copy of the port's {@code --http-token-file}. It is read anew for each request. */
        public Builder tokenFile(Path file) {
            tokenFile = Objects.requireNonNull(file, "file");
            token = null;
            return this;
        }

        /** A PEM file with the certificates to trust, in place of the JVM's. */
        public Builder ca(Path file) {
            ca = Objects.requireNonNull(file, "file");
            return this;
        }

        /** PEM files that this client shows; both may be the same file. They are read anew for each connection. */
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
            // Before the list is split: a password may hold commas.
            if (urls.contains("@")) {
                throw unusable("a URL has a user or a password in it, which Tenure does not take."
                        + " Give the token in TENURE_HTTP_TOKEN_FILE, token() or tokenFile()");
            }
            List<String> bases = Arrays.stream(urls.split("[,\\s]+"))
                    .filter(url -> !url.isEmpty())
                    .map(Builder::base)
                    .toList();
            if (bases.isEmpty()) {
                throw unusable("the list of URLs is empty. Name a port, such as http://127.0.0.1:7480");
            }
            if (certificate == null && key != null) {
                throw unusable("TENURE_HTTP_KEY names a key without a certificate. Set TENURE_HTTP_CERT, too");
            }
            if (token != null && !SavedFile.isToken(token)) {
                throw unusable("the token is not one word in ASCII. Give what the port's --http-token-file holds");
            }
            String fixed = token;
            Path file = tokenFile;
            Supplier<String> secret = () -> file == null ? fixed : SavedFile.token(file);
            secret.get();
            var http = HttpClient.newBuilder()
                    .version(HttpClient.Version.HTTP_1_1)
                    .proxy(HttpClient.Builder.NO_PROXY)
                    .executor(Loop.pool("tenure-http", 2))
                    .sslContext(
                            sslContext != null
                                    ? sslContext
                                    : Tls.context(ca, certificate, key == null ? certificate : key))
                    .build();
            return new Client(
                    bases.stream()
                            .<Port>map(url -> new HttpPort(url, http, secret))
                            .toList(),
                    ThisProcess.id());
        }

        /** No message repeats the URL: it may hold a secret. */
        private static String base(String url) {
            String whole = url.contains("://") ? url : "http://" + url;
            String scheme = whole.substring(0, whole.indexOf("://")).toLowerCase(Locale.ROOT);
            if (scheme.startsWith("tenure")) {
                throw unusable("a tenure:// URL names ports that speak no HTTP."
                        + " Name the address that a node or tenure agent was given with --http");
            }
            if (!scheme.equals("http") && !scheme.equals("https")) {
                throw unusable("a URL begins with neither http:// nor https://."
                        + " For another store, start tenure agent and name its --http address");
            }
            String malformed = "a URL is not of the form http://HOST:PORT/PATH. Leave out what follows ? or #,"
                    + " and use an address for a host with _ in its name, which Java refuses";
            try {
                var uri = new URI(whole);
                if (uri.getHost() == null || uri.getPort() > 0xffff || whole.contains("?") || whole.contains("#")) {
                    throw unusable(malformed);
                }
                return scheme + "://" + uri.getRawAuthority() + uri.getRawPath().replaceAll("/+$", "");
            } catch (URISyntaxException e) {
                throw unusable(malformed);
            }
        }

        private static TenureException unusable(String why) {
            return TenureException.lasting("settings", "cannot make a client of Tenure: " + why);
        }
    }
}
