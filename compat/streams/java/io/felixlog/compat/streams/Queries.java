package io.felixlog.compat.streams;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/**
 * Serves interactive queries of the store "counts" over HTTP. GET /host?WORD returns the address of the instance that
 * counts the word, and GET /count?WORD returns this instance's count. A failed query returns its exception.
 */
final class Queries {
    private static final String STORE = "counts";

    private Queries() {}

    static void serve(KafkaStreams streams, String address) throws IOException {
        HostInfo self = HostInfo.buildFromEndpoint(address);
        HttpServer server = HttpServer.create(new InetSocketAddress(self.host(), self.port()), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                URI uri = exchange.getRequestURI();
                byte[] body = query(streams, uri.getPath(), uri.getQuery()).getBytes(StandardCharsets.UTF_8);
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            }
        });
        server.start();
    }

    private static String query(KafkaStreams streams, String path, String word) {
        try {
            if (path.equals("/host")) {
                HostInfo host = streams.queryMetadataForKey(STORE, word, new StringSerializer()).activeHost();
                return host.host() + ":" + host.port();
            }
            var store = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, Long>keyValueStore());
            return String.valueOf(streams.store(store).get(word));
        } catch (RuntimeException e) {
            return e.toString();
        }
    }
}
