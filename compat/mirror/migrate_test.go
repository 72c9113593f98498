package mirror

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/streams"
)

func TestMigration(t *testing.T) {
	proxy := startProxy(t)
	source, kafka := startProxiedKafka(t, proxy.addr())
	proxy.switchTo(kafka.ListenerAddr("proxied"))

	// The guide's mirror copies every topic, so it runs before the others create theirs.
	t.Run("the guide moves producers and a Streams application", func(t *testing.T) {
		testGuide(t, newPeer(t, source.addr))
	})
	t.Run("consumers continue at their next record", func(t *testing.T) {
		t.Parallel()
		testConsumersContinue(t, newPeer(t, source.addr), kafka, proxy)
	})
	t.Run("a failover aborts open transactions", func(t *testing.T) {
		t.Parallel()
		testFailoverAborts(t, newPeer(t, source.addr))
	})
	t.Run("Avro records from another Felix decode", func(t *testing.T) {
		t.Parallel()
		testAvroRecordsDecode(t)
	})
}

// guideCommands returns the arguments of the felixctl commands in the migration guide, for a mirror named m.
func guideCommands(t *testing.T, sourceAddr string) (create, describe, check, promote, remove string) {
	guide, err := os.ReadFile(filepath.Join(harness.ModuleDir(), "..", "docs", "guides", "migrate-from-kafka.md"))
	must(t, err)
	const guideBrokers = "kafka-1.example.com:9092,kafka-2.example.com:9092"
	text := strings.NewReplacer(guideBrokers, sourceAddr, " old", " m").Replace(string(guide))
	found := regexp.MustCompile(`(?m)^felixctl (.*)$`).FindAllStringSubmatch(text, -1)
	if len(found) != 5 {
		t.Fatalf("the guide has the commands %q, want five", found)
	}
	return found[0][1], found[1][1], found[2][1], found[3][1], found[4][1]
}

// background runs f in a goroutine. The result waits for it and returns its error.
func background(t *testing.T, f func() error) (wait func() error) {
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = f()
	}()
	t.Cleanup(func() { <-done })
	return func() error {
		<-done
		return err
	}
}

func testGuide(t *testing.T, source *peer) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	create, describe, check, promote, remove := guideCommands(t, source.addr)
	felix, java, random := startTarget(t, 1), startAgent(t, driver.Java), rand.New(rand.NewPCG(1, 1))
	job, err := streams.NewJob(ctx, source.addr, "words", 2, streams.ExactlyOnce)
	must(t, err)
	t.Cleanup(job.Close)
	app := streams.NewApp(job, streams.AppOptions{Dir: t.TempDir()})
	t.Cleanup(func() { must(t, app.KillIfRunning()) })
	feed := func() error { return job.Feed(ctx, random, 100, 200) }
	verify := func() {
		t.Helper()
		problems, _, err := job.Verify(ctx, true, []*streams.App{app}, app.CheckAlive)
		if err != nil || len(problems) > 0 {
			t.Fatalf("wrong totals: %q, %v", problems, err)
		}
	}
	order := func(addr string, keys ...string) error {
		req := agent.Request{Op: agent.OpProduce, Bootstrap: addr, Topic: "orders", LibraryDefaults: true}
		for _, key := range keys {
			req.Records = append(req.Records, agent.Record{Key: []byte(key)})
		}
		_, err := java.Call(ctx, req)
		return err
	}

	source.createTopic("orders")
	must(t, errors.Join(app.Start(), order(source.addr, "a", "b"), feed()))
	verify()

	// The application is processing input when the mirror starts, and stops before the input does.
	feeding, stopFeeding := context.WithCancel(ctx)
	defer stopFeeding()
	traffic := background(t, func() (err error) {
		for err == nil && feeding.Err() == nil {
			err = feed()
		}
		return err
	})
	felix.ctl(create, "words-counts-changelog", "words-words-repartition")
	eventually(t, func() error {
		if offsets, err := felix.admin.FetchOffsets(ctx, job.ID); err != nil || len(offsets) == 0 {
			return errors.Join(err, errors.New("no offsets were copied under load"))
		}
		return nil
	})
	felix.ctl(describe, "orders", "mirroring")
	must(t, app.Close())
	felix.ctl(check, "would become writable")

	promoted := background(t, func() error {
		if out, err := felix.try(promote); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
	felix.awaitState("orders", "promoting", "")
	must(t, order(source.addr, "c"))
	stopFeeding()
	must(t, errors.Join(traffic(), job.MoveTo(felix.addr)))
	// Both producers start while their topics are read-only.
	felix.awaitState("orders", "promoting", "")
	ordered := background(t, func() error { return order(felix.addr, "d", "e") })
	must(t, errors.Join(feed(), ordered(), promoted()))
	if got, want := felix.read("orders", 5), []string{"0=a", "1=b", "2=c", "3=d", "4=e"}; !slices.Equal(got, want) {
		t.Errorf("orders has %v, want %v", got, want)
	}

	must(t, app.Start())
	verify()
	felix.ctl(remove + " --yes")
	// Without its local state, the application restores the counts from the copied changelog.
	must(t, errors.Join(app.Close(), app.Wipe(), app.Start(), feed()))
	verify()
	must(t, job.CheckTopics(ctx))
}

func testFailoverAborts(t *testing.T, source *peer) {
	const topic = "payments"
	felix, ctx := startTarget(t, 1), t.Context()
	source.createTopic(topic)
	producer := source.dial(kgo.TransactionalID("payer"), kgo.TransactionTimeout(5*time.Minute))
	for _, key := range []string{"committed", "aborted"} { // each is followed by its marker
		must(t, producer.BeginTransaction())
		produce(t, producer, topic, key)
		must(t, producer.EndTransaction(ctx, key == "committed"))
	}
	must(t, producer.BeginTransaction())
	produce(t, producer, topic, "open")
	produce(t, source.client, topic, "plain")
	producerID, _, err := producer.ProducerID(ctx)
	must(t, err)
	felix.ctl("mirror create m --topics payments --from " + source.addr)
	felix.awaitCopy(source, topic, 0)

	out := felix.ctl("mirror failover m --yes", "writable")
	table := fmt.Sprintf(`ABORTED TRANSACTION IN.*\npayments +0 +%d +4\n`, producerID)
	if !regexp.MustCompile(table).MatchString(out) || strings.Count(out, "\npayments ") > 2 {
		t.Errorf("the open transaction is not listed as the only aborted one:\n%s", out)
	}
	must(t, producer.EndTransaction(ctx, kgo.TryCommit)) // too late for the copy
	produce(t, felix.client, topic, "local")
	if got, want := felix.read(topic, 3), []string{"0=committed", "5=plain", "7=local"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
