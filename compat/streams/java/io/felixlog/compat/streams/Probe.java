package io.felixlog.compat.streams;

import java.util.Properties;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.processor.api.ContextualProcessor;
import org.apache.kafka.streams.processor.api.Record;
import org.apache.kafka.streams.state.KeyValueStore;
import org.apache.kafka.streams.state.Stores;

/**
 * The application of the streams benchmark. It reads the topic APPLICATION-input. A record with a key adds a megabyte
 * to a RocksDB store. Any other record is copied to APPLICATION-output, with the name of this instance as its key.
 *
 * <p>The arguments are the bootstrap address, the application ID, the state directory and the name of the instance.
 */
public final class Probe extends ContextualProcessor<String, byte[], String, byte[]> {
    private static final String STORE = "state";
    private static final int ENTRIES = 1000;
    private static final int ENTRY_BYTES = 1000;

    private final String instance;

    private Probe(String instance) {
        this.instance = instance;
    }

    @Override
    public void process(Record<String, byte[]> record) {
        if (record.key() == null) {
            context().forward(record.withKey(instance));
            return;
        }
        KeyValueStore<String, byte[]> store = context().getStateStore(STORE);
        for (int i = 0; i < ENTRIES; i++) {
            byte[] value = new byte[ENTRY_BYTES];
            ThreadLocalRandom.current().nextBytes(value);
            store.put(record.key() + "-" + i, value);
        }
    }

    /** Runs until SIGTERM. */
    public static void main(String[] args) {
        String application = args[1];
        Properties config = new Properties();
        config.put(StreamsConfig.BOOTSTRAP_SERVERS_CONFIG, args[0]);
        config.put(StreamsConfig.APPLICATION_ID_CONFIG, application);
        config.put(StreamsConfig.STATE_DIR_CONFIG, args[2]);
        config.put(StreamsConfig.GROUP_PROTOCOL_CONFIG, "streams");
        config.put(StreamsConfig.DEFAULT_KEY_SERDE_CLASS_CONFIG, Serdes.StringSerde.class);
        config.put(StreamsConfig.DEFAULT_VALUE_SERDE_CLASS_CONFIG, Serdes.ByteArraySerde.class);
        // With the default of 30 s, the successor of a killed instance would fill the store again.
        config.put(StreamsConfig.COMMIT_INTERVAL_MS_CONFIG, 1000);
        var store = Stores.keyValueStoreBuilder(
                Stores.persistentKeyValueStore(STORE), Serdes.String(), Serdes.ByteArray());
        Topology topology = new Topology()
                .addSource("input", application + "-input")
                .addProcessor("probe", () -> new Probe(args[3]), "input")
                .addStateStore(store, "probe")
                .addSink("output", application + "-output", "probe");
        KafkaStreams streams = new KafkaStreams(topology, config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
