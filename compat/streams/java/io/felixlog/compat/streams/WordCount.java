package io.felixlog.compat.streams;

import java.io.IOException;
import java.time.Duration;
import java.time.LocalTime;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.KGroupedStream;
import org.apache.kafka.streams.kstream.KStream;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.kstream.TimeWindows;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.WindowStore;

/**
 * Counts the words in an input topic and writes each updated count to an output topic, as an 8-byte long keyed by word.
 * Words are grouped through the topic APPLICATION-words-repartition. Counts are stored in RocksDB and backed by the
 * topic APPLICATION-counts-changelog.
 *
 * <p>The arguments are the bootstrap address, the input topic, the output topic, and any number of name=value Kafka
 * Streams settings. Settings prefixed with "changelog." configure the changelog topic instead. With "window.days", the
 * words are counted in tumbling windows of that size. With "joins=true", the topology also includes {@link Joins}.
 * With "application.server", the instance serves {@link Queries} at that address.
 *
 * <p>SIGTERM closes the application. The exit code is 0 after a clean close, 1 if closing timed out, and 2 if a stream
 * thread failed.
 */
public final class WordCount {
    private static final String CHANGELOG = "changelog.";
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(20);

    private WordCount() {}

    /** Runs until SIGTERM, or until a stream thread fails. */
    public static void main(String[] args) throws IOException {
        Properties config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        config.put(StreamsConfig.PROCESSING_GUARANTEE_CONFIG, StreamsConfig.AT_LEAST_ONCE);
        config.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, "200");
        // Disable caching so that every update is emitted, and purge often so that tests can wait for it.
        config.put(StreamsConfig.STATESTORE_CACHE_MAX_BYTES_CONFIG, "0");
        config.put(StreamsConfig.REPARTITION_PURGE_INTERVAL_MS_CONFIG, "1000");
        config.put(StreamsConfig.consumerPrefix(ConsumerConfig.AUTO_OFFSET_RESET_CONFIG), "earliest");
        config.put(StreamsConfig.consumerPrefix(ConsumerConfig.SESSION_TIMEOUT_MS_CONFIG), "6000");
        config.put(StreamsConfig.consumerPrefix(ConsumerConfig.HEARTBEAT_INTERVAL_MS_CONFIG), "500");
        config.put(StreamsConfig.RECONNECT_BACKOFF_MAX_MS_CONFIG, "500");
        Map<String, String> changelog = new HashMap<>();
        for (String setting : Arrays.asList(args).subList(3, args.length)) {
            String[] pair = setting.split("=", 2);
            if (pair[0].startsWith(CHANGELOG)) {
                changelog.put(pair[0].substring(CHANGELOG.length()), pair[1]);
            } else {
                config.put(pair[0], pair[1]);
            }
        }
        String windowDays = (String) config.remove("window.days");
        StreamsBuilder builder = new StreamsBuilder();
        countWords(builder, args[1], args[2], changelog, windowDays);
        if (Boolean.parseBoolean((String) config.remove("joins"))) {
            Joins.addTo(builder);
        }
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        if (config.get(StreamsConfig.APPLICATION_SERVER_CONFIG) instanceof String address) {
            Queries.serve(streams, address);
        }
        AtomicBoolean failed = new AtomicBoolean();
        streams.setUncaughtExceptionHandler(e -> {
            e.printStackTrace();
            failed.set(true);
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.setStateListener((now, before) -> {
            System.out.println(LocalTime.now() + " state " + now);
            if (now == KafkaStreams.State.ERROR) {
                Runtime.getRuntime().halt(2);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            boolean closed = streams.close(CLOSE_TIMEOUT);
            // Replace the default SIGTERM exit code with one that reports whether the close succeeded.
            Runtime.getRuntime().halt(failed.get() ? 2 : closed ? 0 : 1);
        }));
        streams.start();
    }

    private static void countWords(
            StreamsBuilder builder, String lines, String counts, Map<String, String> changelog, String windowDays) {
        KGroupedStream<String, String> words = builder.stream(lines, Consumed.with(Serdes.ByteArray(), Serdes.String()))
                .flatMapValues(line -> Arrays.asList(line.split(" ")))
                .groupBy((key, word) -> word, Grouped.with("words", Serdes.String(), Serdes.String()));
        KStream<String, Long> updates;
        if (windowDays == null) {
            updates = words
                    .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts").withLoggingEnabled(changelog))
                    .toStream();
        } else {
            updates = words.windowedBy(TimeWindows.ofSizeWithNoGrace(Duration.ofDays(Long.parseLong(windowDays))))
                    .count(Materialized.<String, Long, WindowStore<Bytes, byte[]>>as("counts").withLoggingEnabled(changelog))
                    .toStream((window, count) -> window.key());
        }
        updates.to(counts, Produced.with(Serdes.String(), Serdes.Long()));
    }
}
