package mirror

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testcert"
)

func TestCopyOfKafka(t *testing.T) {
	source, _ := startKafka(t)
	felix := startTarget(t, 3)
	source.createTopic("transactions")
	open := source.dial(kgo.TransactionalID("open"), kgo.TransactionTimeout(5*time.Minute))
	must(t, open.BeginTransaction())
	produce(t, open, "transactions", "late")
	opened := time.Now()

	t.Run("has the same batches", func(t *testing.T) { testSameBatches(t, source, felix) })
	t.Run("follows topics, partitions and configs", func(t *testing.T) { testFollows(t, source, felix) })
	t.Run("has the same transactions for every reader", func(t *testing.T) {
		a, b := source.dial(kgo.TransactionalID("a")), source.dial(kgo.TransactionalID("b"))
		for i := range 4 {
			must(t, errors.Join(a.BeginTransaction(), b.BeginTransaction()))
			produce(t, a, "transactions", fmt.Sprint("a", i))
			produce(t, b, "transactions", fmt.Sprint("b", i))
			produce(t, source.client, "transactions", fmt.Sprint("plain", i))
			must(t, errors.Join(a.EndTransaction(t.Context(), i&1 == 0), b.EndTransaction(t.Context(), i&2 == 0)))
		}
		felix.awaitCopy(source, "transactions", 0)
		// The time is the subject here: a coordinator aborts the local transactions that it does not know within seconds.
		must(t, harness.Sleep(t.Context(), time.Minute-time.Since(opened)))
		stable, err := felix.admin.ListCommittedOffsets(t.Context(), "transactions")
		if got := stable["transactions"][0]; err != nil || got.Err != nil || got.Offset != 0 {
			t.Fatalf("the last stable offset is %+v, %v; want 0", got, err)
		}
		must(t, open.EndTransaction(t.Context(), kgo.TryCommit))
		felix.awaitCopy(source, "transactions", 0)
		expectReaders(t, felix, "transactions", source.read("transactions", 9))
	})
	// Start offsets are part of a source snapshot, so none applied while the transaction was open.
	t.Run("follows the start although no record arrives", func(*testing.T) {
		source.trim("shop.trimmed", 6)
		felix.awaitCopy(source, "shop.trimmed", 0)
	})
	t.Run("rejects local writes", func(t *testing.T) {
		if err := felix.client.ProduceSync(t.Context(), &kgo.Record{Topic: "codecs"}).FirstErr(); !errors.Is(err, kerr.PolicyViolation) {
			t.Errorf("got %v", err)
		}
		for line, reason := range map[string]string{
			"produce codecs x": "read-only", "topic add-partitions codecs --num 1": "on the source",
			"topic config codecs --set retention.ms=5": "on the source", "mirror rm m --yes": "--delete-topics",
		} {
			if out, err := felix.try(line); err == nil || !strings.Contains(out, reason) {
				t.Errorf("felixctl %s: %v: %s", line, err, out)
			}
		}
	})
	t.Log(felix.ctl("mirror describe m", "mirroring") + felix.ctl("mirror ls", source.addr))
	felix.ctl("mirror rm m --delete-topics --yes")
}

func testSameBatches(t *testing.T, source *peer, felix *target) {
	source.createTopic("codecs", "min.insync.replicas=1")
	for _, codec := range []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	} {
		produce(t, source.dial(kgo.ProducerBatchCompression(codec)), "codecs", "a", "b", "c")
	}
	source.createTopic("stamped", "message.timestamp.type=LogAppendTime")
	produce(t, source.client, "stamped", "a", "b")
	source.createTopic("shop.trimmed")
	produce(t, source.client, "shop.trimmed", "a", "b", "c")
	produce(t, source.client, "shop.trimmed", "d", "e", "f")
	source.trim("shop.trimmed", 4)
	source.createTopic("compacted", "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0")
	for _, keys := range [][]string{{"a", "b"}, {"a"}, {"c", "d"}, {"a", "c"}, {"e"}, {"f"}} {
		must(t, harness.Sleep(t.Context(), 10*time.Millisecond)) // a later timestamp rolls the segment
		produce(t, source.client, "compacted", keys...)
	}
	eventually(t, func() error {
		if got, want := source.read("compacted", 1)[:1], "1=b"; got[0] != want {
			return fmt.Errorf("the source is not compacted: %v", got)
		}
		return nil
	})

	felix.ctl("mirror create m --dry-run --topics shop.* --from "+source.addr, "shop.trimmed", "1 topic")
	felix.ctl("mirror create m --exclude-topics private --from "+source.addr,
		"codecs", "5 topics", "min.insync.replicas of", "__transaction_state")
	for _, topic := range []string{"codecs", "stamped", "shop.trimmed", "compacted"} {
		felix.awaitCopy(source, topic, 0)
	}
}

func testFollows(t *testing.T, source *peer, felix *target) {
	ctx := t.Context()
	awaitConfig := func(topic, name, want string) {
		eventually(t, func() error {
			res, err := felix.admin.DescribeTopicConfigs(ctx, topic)
			if err == nil && slices.ContainsFunc(res[0].Configs, func(c kadm.Config) bool {
				return c.Key == name && c.MaybeValue() == want
			}) {
				return nil
			}
			return errors.Join(err, fmt.Errorf("%s of %s is not %s", name, topic, want))
		})
	}
	awaitConfig("codecs", "retention.ms", "3600000000")
	source.createTopic("private")
	source.createTopic("added")
	produce(t, source.client, "added", "a")
	felix.awaitCopy(source, "added", 0)
	if topics, err := felix.admin.ListTopics(ctx); err != nil || topics.Has("private") {
		t.Errorf("an excluded topic was copied: %v", err)
	}
	grown, err := source.admin.CreatePartitions(ctx, 1, "added")
	must(t, errors.Join(err, grown.Error()))
	eventually(t, func() error {
		return source.dial().ProduceSync(ctx, &kgo.Record{Topic: "added", Partition: 1}).FirstErr()
	})
	felix.awaitCopy(source, "added", 1)
	_, err = source.admin.AlterBrokerConfigs(ctx, []kadm.AlterConfig{{Name: "log.retention.bytes", Value: new("123456789")}})
	must(t, err)
	awaitConfig("added", "retention.bytes", "123456789")
}

// expectReaders checks the records of a Kafka consumer, a share consumer, a native subscriber and a native queue.
func expectReaders(t *testing.T, felix *target, topic string, want []string) {
	ctx := t.Context()
	check := func(reader string, got []string) {
		t.Helper()
		if !slices.Equal(got, want) {
			t.Errorf("%s got %v, want %v", reader, got, want)
		}
	}
	check("the consumer", felix.read(topic, len(want)))

	native, err := client.Connect(ctx, client.Config{
		Addrs: felix.cluster.Addrs("native"), CAFile: felix.cluster.DevFile("ca.pem"),
		Token: client.TokenFile(felix.cluster.DevFile("token")),
	})
	must(t, err)
	defer func() { _ = native.Close() }()
	stream := client.Stream{Name: topic}
	sub, err := native.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.Earliest()})
	must(t, err)
	var events, jobs, shared []string
	for len(events) < len(want) {
		e, err := sub.Next(ctx)
		must(t, err)
		events = append(events, fmt.Sprintf("%d=%s", e.Offset, e.Key))
	}
	check("the subscriber", events)

	for _, group := range []string{"native", "share"} {
		_, err = native.Queue(stream, group).Seek(ctx, 0, client.Earliest())
		must(t, err)
	}
	polled, err := native.Queue(stream, "native").Poll(ctx, 0, client.PollOptions{MaxJobs: 100, Wait: 5 * time.Second})
	must(t, err)
	for _, j := range polled {
		jobs = append(jobs, fmt.Sprintf("%d=%s", j.Offset, j.Key))
	}
	check("the queue", jobs)

	member := felix.dial(kgo.ShareGroup("share"), kgo.ConsumeTopics(topic))
	eventually(t, func() error {
		member.PollFetches(nil).EachRecord(func(r *kgo.Record) { //nolint:staticcheck // nil returns at once
			shared = append(shared, fmt.Sprintf("%d=%s", r.Offset, r.Key))
		})
		if len(shared) < len(want) {
			return fmt.Errorf("the share consumer got only %v", shared)
		}
		return nil
	})
	check("the share consumer", shared)
	member.Close()
}

func TestTopicsFailWhenKafkaLosesThem(t *testing.T) {
	source, kafka := startKafka(t)
	felix, ctx := startTarget(t, 1), t.Context()
	topics := []string{"regrown", "recreated", "compacted", "healthy"}
	for _, topic := range topics {
		if topic == "compacted" {
			source.createTopic(topic, "cleanup.policy=compact", "delete.retention.ms=3000")
		} else {
			source.createTopic(topic)
		}
		produce(t, source.client, topic, "a")
	}
	log, saved := filepath.Join(kafka.DataDir(), "regrown-0", "00000000000000000000.log"), filepath.Join(t.TempDir(), "log")
	must(t, exec.CommandContext(ctx, "cp", log, saved).Run())
	felix.ctl("mirror create m --from " + source.addr)
	for _, topic := range topics {
		produce(t, source.client, topic, "b")
		felix.awaitCopy(source, topic, 0)
	}

	felix.ctl("mirror pause m")
	felix.awaitState("healthy", "paused", "")
	must(t, errors.Join(kafka.Kill(), exec.CommandContext(ctx, "cp", saved, log).Run(), kafka.Restart(ctx)))
	_, err := source.admin.DeleteTopic(ctx, "recreated")
	must(t, err)
	source.createTopic("recreated")
	for _, topic := range topics {
		produce(t, source.dial(), topic, "x", "y", "z")
	}
	felix.ctl("mirror resume m")
	for topic, reason := range map[string]string{
		"regrown": "truncated and written again", "recreated": "created again", "compacted": "delete.retention.ms",
	} {
		felix.awaitState(topic, "failed", reason)
		if got := felix.read(topic, 2); !slices.Equal(got, []string{"0=a", "1=b"}) {
			t.Errorf("%s has %v", topic, got)
		}
	}
	felix.awaitCopy(source, "healthy", 0)
	t.Log(felix.ctl("mirror describe m"))
	felix.ctl("cluster status", "topic regrown has failed")
}

func TestConnectionErrorsNameTheWrongSetting(t *testing.T) {
	t.Setenv("JDK_JAVA_OPTIONS", "-XX:TieredStopAtLevel=1")
	dir, felix := t.TempDir(), startTarget(t, 1)
	kafka, err := harness.StartSecured(t.Context(), harness.Kafka, filepath.Join(dir, "kafka"))
	must(t, err)
	t.Cleanup(func() { must(t, kafka.Kill()) })
	source := newPeer(t, kafka.Addr())
	source.createTopic("orders")
	produce(t, source.client, "orders", "a")
	_, err = source.admin.AlterUserSCRAMs(t.Context(), nil,
		[]kadm.UpsertSCRAM{{User: "admin", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: harness.SecuredPassword}})
	must(t, err)

	file := func(name string, content []byte) string {
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
		return filepath.Join(dir, name)
	}
	identity := func(name string, ca *testcert.Cert) string {
		c := ca.Issue(x509.Certificate{
			Subject: pkix.Name{CommonName: "admin"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		})
		return " --source-cert-file " + file(name+".pem", c.CertPEM) + " --source-key-file " + file(name+".key", c.KeyPEM)
	}
	trusted, stranger := " --source-ca-file "+file("ca", kafka.CA.CertPEM), testcert.NewCA()
	user := " --source-user admin --source-secret-file " + file("secret", []byte(harness.SecuredPassword+"\n"))
	wrong := " --source-user admin --source-secret-file " + file("wrong", []byte("wrong-password"))
	plain, scram := " --source-mechanism plain", " --source-mechanism SCRAM-SHA-512"
	secured, allow := kafka.Addrs["SASL_SSL"], " --allow-plaintext-password"
	for flags, reason := range map[string]string{
		"127.0.0.1:1":                            "check the address",
		felix.addr:                               "this cluster itself",
		secured:                                  "tls",
		source.addr + trusted:                    "uses TLS",
		source.addr + plain + user:               "--allow-plaintext-password",
		source.addr + plain + user + allow:       "does not use SASL",
		secured + trusted:                        "SASL",
		secured + trusted + plain + wrong:        "user or password",
		secured + trusted + scram + wrong:        "user or password",
		secured + " --source-tls" + plain + user: "check the CA",
		kafka.Addrs["SSL"] + trusted:             "client certificate",
		kafka.Addrs["SSL"] + trusted + identity("stranger", stranger): "client certificate",
	} {
		out, err := felix.try("mirror create m --from " + flags)
		if t.Log(out); err == nil || !strings.Contains(strings.ToLower(out), strings.ToLower(reason)) {
			t.Errorf("--from %s: got %v, want an error with %q", flags, err, reason)
		}
	}

	felix.ctl("mirror create m --from " + secured + trusted + plain + user)
	for _, change := range []string{
		"--rate 1MB", scram + user,
		"--from " + kafka.Addrs["SSL"] + identity("client", kafka.CA) + " --source-mechanism= --source-user= --source-secret-file=",
	} {
		felix.ctl("mirror set m " + change)
		produce(t, source.client, "orders", "b")
		felix.awaitCopy(source, "orders", 0)
	}
}
