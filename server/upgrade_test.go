package server_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/version"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server"
	"github.com/felixlog/felix/server/servertest"
)

var writeReleaseData = flag.Bool("write-release-data", false, "add this release's data directories to "+releasesDir)

const (
	releasesDir = "testdata/releases"
	// Fake time always starts at the same instant, so the data is this old on every run, and nothing has expired.
	releaseDataAge  = 10 * time.Minute
	releaseJobDelay = releaseDataAge + 30*time.Second
	releasePassword = "a-password-for-tests"
)

// releaseLayouts holds the number of nodes in each archive of a release.
var releaseLayouts = map[string]int{"standalone": 1, "cluster": 3}

// The stored releases that precede a feature.
var (
	beforeVersion2 = []string{"0.1.0"}
	before020      = []string{"0.1.0", "0.2.0-rc.1"}
	beforeVersion3 = []string{"0.1.0", "0.2.0-rc.1", "0.2.0", "0.3.0"}
)

// storedStates lists the kinds of stored state. Each check reads the old state, and then writes to it.
var storedStates = []struct {
	write, check func(releaseFixture, context.Context)
	absentFrom   []string
}{
	// The queues come first, before their delayed jobs are due.
	{releaseFixture.writeQueue, releaseFixture.checkQueue, nil},
	{releaseFixture.writeOrderedQueue, releaseFixture.checkOrderedQueue, beforeVersion2},
	{releaseFixture.writeTopics, releaseFixture.checkTopics, nil},
	{releaseFixture.writeProducer, releaseFixture.checkProducer, nil},
	{releaseFixture.writeTransactions, releaseFixture.checkTransactions, nil},
	{releaseFixture.writeOffsets, releaseFixture.checkOffsets, nil},
	{releaseFixture.writeCache, releaseFixture.checkCache, nil},
	{releaseFixture.writeSchemas, releaseFixture.checkSchemas, nil},
	{releaseFixture.writeUsers, releaseFixture.checkUsers, nil},
	{releaseFixture.writeTieredTopic, releaseFixture.checkTieredTopic, beforeVersion2},
	{releaseFixture.writeMirror, releaseFixture.checkMirror, beforeVersion2},
	{releaseFixture.writeImportedSchemas, releaseFixture.checkImportedSchemas, beforeVersion2},
	{releaseFixture.writeCancelledJob, releaseFixture.checkCancelledJob, before020},
	{releaseFixture.writeDeadLetterAuthor, releaseFixture.checkDeadLetterAuthor, before020},
	{releaseFixture.writeRecordIDs, releaseFixture.checkRecordIDs, beforeVersion3},
	{releaseFixture.writeFailedJobs, releaseFixture.checkFailedJobs, beforeVersion3},
	{releaseFixture.writeDeletedQueue, releaseFixture.checkDeletedQueue, beforeVersion3},
	{releaseFixture.writeSchedules, releaseFixture.checkSchedules, beforeVersion3},
	{releaseFixture.writeValidatedTopic, releaseFixture.checkValidatedTopic, beforeVersion3},
	{releaseFixture.writeTopicDefaults, releaseFixture.checkTopicDefaults, beforeVersion3},
	{releaseFixture.writeIssuer, releaseFixture.checkIssuer, beforeVersion3},
	{releaseFixture.writeLogins, releaseFixture.checkLogins, beforeVersion3},
	{releaseFixture.writeCommits, releaseFixture.checkCommits, beforeVersion3},
	{releaseFixture.writeStandby, releaseFixture.checkStandby, beforeVersion3},
}

func addReleaseData(t *testing.T) {
	provider := startReleaseProvider(t)
	for layout, nodes := range releaseLayouts {
		memnet.Run(t, "write/"+layout, func(t *testing.T) {
			f := newReleaseFixture(t, version.Release)
			f.provider = provider
			f.startNodes(nodes)
			for _, state := range storedStates {
				if f.has(state.absentFrom) {
					state.write(f, t.Context())
				}
			}
			// After this many metadata changes, the controllers store a snapshot.
			f.Nodes[0].CreateStream("changed", 1)
			for i := range 500 {
				f.setTopic("changed", "max.message.bytes", fmt.Sprint(100_000+i))
			}
			time.Sleep(30 * time.Second)
			f.setTopic("changed", "max.message.bytes", "100000")
			if nodes > 1 {
				f.Nodes[0].Kill()
			} else {
				(&backupFixture{t: t, node: f.Nodes[0], location: filepath.Join(f.dir, "backup")}).backUp()
			}
			for _, s := range f.Nodes {
				s.Stop()
				f.must(nil, os.RemoveAll(filepath.Join(s.DataDir(), "dev"))) // a TLS key and local paths
			}
			checkpoints, err := filepath.Glob(filepath.Join(f.dir, "*/shards/*/*/checkpoint.*"))
			f.want("true <nil>", len(checkpoints) > 0, err)
			f.pack(filepath.Join(releasesDir, f.release, layout+".tar.gz"))
		})
	}
}

func TestServerStartsOnTheDataOfEveryRelease(t *testing.T) {
	testutil.SlowWithRace(t)
	if *writeReleaseData {
		addReleaseData(t)
	}
	releases, err := os.ReadDir(releasesDir)
	if err != nil {
		t.Fatal(err)
	}
	// A pre-release, such as a release candidate, does not fix its formats.
	if _, err := os.Stat(filepath.Join(releasesDir, version.Release)); err != nil && !strings.Contains(version.Release, "-") {
		t.Errorf("%v: run this test with -write-release-data", err)
	}
	for _, release := range releases {
		for layout, nodes := range releaseLayouts {
			memnet.Run(t, release.Name()+"/"+layout, func(t *testing.T) {
				f := openRelease(t, release.Name(), layout)
				if f.startAndCheck(nodes); layout == "standalone" && f.has(beforeVersion2) {
					f.extendBackup()
				}
			})
		}
		memnet.Run(t, release.Name()+"/backup", func(t *testing.T) {
			archive := "standalone"
			if slices.Contains(beforeVersion2, release.Name()) {
				archive = "backup" // of the standalone node, whose archive has none
			}
			openRelease(t, release.Name(), archive).restore().startAndCheck(1)
		})
	}
}

func TestClusterStartsOnTheDataOfEveryReleaseWhileANodeIsDown(t *testing.T) {
	testutil.SlowWithRace(t)
	releases, err := os.ReadDir(releasesDir)
	testutil.Must(t, err)
	for _, release := range releases {
		memnet.Run(t, release.Name(), func(t *testing.T) {
			f := openRelease(t, release.Name(), "cluster")
			all := f.newCluster(3)
			f.Cluster, f.down = &servertest.Cluster{Nodes: all.Nodes[1:]}, 1
			f.Start()
			f.connect()
			f.checkStoredStates()

			all.Start()
			f.Cluster, f.down = all, 0
			f.finalizeLatestVersion()
		})
	}
}

func TestControllersMigrateWithoutABroker(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := openRelease(t, "0.1.0", "cluster")
		f.Cluster = f.newCluster(3)
		for _, s := range f.Nodes {
			s.Configure(servertest.WithSetting("roles", "controller"))
			for _, listener := range []string{"http.listen", "kafka.listen", "quic_bind"} {
				s.Configure(servertest.WithSetting(listener, ""))
			}
		}
		f.Start()
		f.wantEnabledVersion(metadata.MetadataV3)
	})
}

func openRelease(t *testing.T, release, layout string) releaseFixture {
	f := newReleaseFixture(t, release)
	f.unpack(filepath.Join(releasesDir, release, layout+".tar.gz"))
	time.Sleep(releaseDataAge)
	return f
}

func (f releaseFixture) startAndCheck(nodes int) {
	f.startNodes(nodes)
	f.checkStoredStates()
	f.finalizeLatestVersion()
}

func (f releaseFixture) checkStoredStates() {
	ctx, cancel := context.WithTimeout(f.t.Context(), 5*time.Minute)
	defer cancel()
	for _, state := range storedStates {
		if f.has(state.absentFrom) {
			state.check(f, ctx)
		}
	}
	f.wantEnabledVersion(metadata.MetadataV3)
}

// extendBackup verifies the release's backup, takes a new one on top of it, and prunes the old one.
func (f releaseFixture) extendBackup() {
	store, err := objectstore.Open(filepath.Join(f.dir, "backup"))
	f.must(nil, err)
	ctx, repo := f.t.Context(), &backup.Repository{Store: store}
	old, err := repo.Load(ctx, "")
	f.must(nil, err)
	taken, err := old.Time()
	f.must(nil, errors.Join(err, repo.Verify(ctx, old)))
	m, err := repo.Create(ctx, &backupFixture{t: f.t, node: f.Nodes[0]}, taken.Add(time.Hour), false)
	f.must(nil, err)
	_, err = repo.Prune(ctx, m.ID)
	f.must(nil, errors.Join(err, repo.Verify(ctx, m)))
	if total, added := m.Size(); added == total {
		f.t.Error("the new backup shares nothing with the release's")
	}
}

// restore restores the backup into a new directory and a new bucket.
func (f releaseFixture) restore() releaseFixture {
	location := filepath.Join(f.dir, "backup")
	f.dir, f.restored = f.t.TempDir(), true
	config := filepath.Join(f.dir, "felix.yml")
	f.must(nil, os.WriteFile(config, fmt.Appendf(nil, "tiered_storage.url: %q", f.bucketURL()), 0o600))
	var out strings.Builder
	args := []string{"restore", location, "--config", config, "--data-dir", filepath.Join(f.dir, "node-1")}
	if server.Main(f.t.Context(), server.Process{Args: args, Out: &out, Err: &out}) != 0 {
		f.t.Fatal(out.String())
	}
	if !f.has(beforeVersion2) { // such a backup does not record that its source ran in development mode
		f.must(nil, os.Remove(filepath.Join(f.dir, "node-1", "production")))
	}
	return f
}

// bucketURL creates the bucket's directory if it is missing. It returns "" for a release without tiered storage.
func (f releaseFixture) bucketURL() string {
	if !f.has(beforeVersion2) {
		return ""
	}
	dir := filepath.Join(f.dir, "bucket")
	f.must(nil, os.MkdirAll(dir, 0o700))
	return "file://" + dir
}

func (f releaseFixture) wantEnabledVersion(v metadata.MetadataVersion) {
	f.t.Helper()
	var features apitypes.Features
	f.must(nil, json.Unmarshal(f.Nodes[0].CallAPI(http.MethodGet, "/v1/fleet/features", nil), &features))
	f.want("true false", slices.Contains(features.Enabled, v.FeatureName()),
		slices.Contains(features.Enabled, (v+1).FeatureName()))
}

// finalizeLatestVersion checks that the status asks for the latest metadata version until an operator finalizes it.
func (f releaseFixture) finalizeLatestVersion() {
	const status, latest = "/v1/placement/replication?limit=1", metadata.MetadataLatest
	f.wantAPI(status, latest.FinalizeCommand())
	finalized := f.Nodes[0].CallAPI(http.MethodPost, "/v1/fleet/features/"+latest.FeatureName()+"/finalize", nil)
	f.want(fmt.Sprint(latest > metadata.MetadataReleased), bytes.Contains(finalized, []byte("has not been released")))
	f.wantEnabledVersion(latest)
	f.want("false", bytes.Contains(f.Nodes[0].CallAPI(http.MethodGet, status, nil), []byte(`"upgrade"`)))
}

// releaseFixture runs nodes whose data directories, bucket and backup are in dir.
type releaseFixture struct {
	*queueFixture
	dir      string
	release  string // that wrote the data
	restored bool   // the data comes from the backup
	down     int    // the number of nodes that are not in Nodes
	provider releaseProvider
}

func newReleaseFixture(t *testing.T, release string) releaseFixture {
	return releaseFixture{queueFixture: &queueFixture{t: t, start: time.Now()}, dir: t.TempDir(), release: release}
}

// has reports whether the data has a kind of state that the given releases lack.
func (f releaseFixture) has(absentFrom []string) bool { return !slices.Contains(absentFrom, f.release) }

func (f releaseFixture) startNodes(nodes int) {
	if nodes == 1 {
		// As in a cluster, the CA and the tokens are outside the data directory, and are new on every run.
		s := servertest.Start(f.t, append(f.nodeOptions(), servertest.WithSetting("development_dir", f.t.TempDir()),
			servertest.WithDataDir(filepath.Join(f.dir, "node-1")))...)
		f.Cluster = &servertest.Cluster{Nodes: []*servertest.Server{s}}
	} else {
		f.Cluster = f.newCluster(nodes)
		f.Start()
	}
	f.connect()
}

func (f releaseFixture) nodeOptions() []servertest.Option {
	return []servertest.Option{
		servertest.WithSetting("storage.retention_interval_seconds", "1"),
		servertest.WithSetting("FELIX_KAFKA_SASL_PLAIN_USERS", "default:"+releasePassword), // also enables SCRAM
		servertest.WithSetting("tiered_storage.url", f.bucketURL()),
	}
}

// newCluster returns stopped nodes.
func (f releaseFixture) newCluster(nodes int) *servertest.Cluster {
	set := servertest.WithSetting
	// Raft stores the addresses of its members, so they must be the same on every run.
	c := servertest.NewCluster(f.t, nodes, append(f.nodeOptions(),
		set("controllers", "node-1@127.0.0.1:5101,node-2@127.0.0.1:5102,node-3@127.0.0.1:5103"))...)
	for i, s := range c.Nodes {
		s.Configure(servertest.WithDataDir(filepath.Join(f.dir, s.ID())), set("peer_bind", fmt.Sprint("127.0.0.1:", 5101+i)))
	}
	return c
}

func (f releaseFixture) connect() {
	var err error
	f.native, err = client.Connect(memnet.Context(f.t), f.ClientConfig())
	f.must(nil, err)
	f.t.Cleanup(func() { _ = f.native.Close() })
	f.kafka = f.dial(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	f.admin, f.queue = kadm.NewClient(f.kafka), f.native.Queue(client.Stream{Name: "jobs"}, "g")
}

// pack archives the data directories. It never replaces an archive.
func (f releaseFixture) pack(path string) {
	f.must(nil, os.MkdirAll(filepath.Dir(path), 0o755))
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	f.must(file, err)
	compressor := gzip.NewWriter(file)
	archive := tar.NewWriter(compressor)
	f.must(nil, errors.Join(archive.AddFS(os.DirFS(f.dir)), archive.Close(), compressor.Close(), file.Close()))
}

func (f releaseFixture) unpack(path string) {
	compressed, err := os.ReadFile(path)
	f.must(nil, err)
	decompressor, err := gzip.NewReader(bytes.NewReader(compressed))
	f.must(nil, err)
	root, err := os.OpenRoot(f.dir)
	f.must(nil, err)
	defer func() { _ = root.Close() }()
	archive := tar.NewReader(decompressor)
	for {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		f.must(nil, err)
		if header.Typeflag == tar.TypeDir {
			f.must(nil, root.MkdirAll(filepath.Clean(header.Name), 0o700))
			continue
		}
		data, err := io.ReadAll(archive)
		f.must(nil, errors.Join(err, root.WriteFile(header.Name, data, 0o600)))
	}
}

// want compares values in their default formats, separated by spaces.
func (f releaseFixture) want(want string, values ...any) {
	f.t.Helper()
	if got := strings.TrimSpace(fmt.Sprintln(values...)); got != want {
		f.t.Fatalf("got %s, want %s", got, want)
	}
}

func (f releaseFixture) produce(ctx context.Context, c *kgo.Client, topic, key, value string) {
	f.t.Helper()
	headers := []kgo.RecordHeader{{Key: "trace", Value: []byte(value)}}
	f.must(c.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Headers: headers}).First())
}

// consume returns at least n committed records as OFFSET:KEY=VALUE, and checks the header that produce added.
func (f releaseFixture) consume(ctx context.Context, topic string, n int) (records []string) {
	f.t.Helper()
	c := f.dial(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for len(records) < n {
		fetches := c.PollFetches(ctx)
		f.must(nil, fetches.Err())
		for _, r := range fetches.Records() {
			f.want(fmt.Sprintf("[{trace %s}]", r.Value), fmt.Sprintf("%s", r.Headers))
			records = append(records, fmt.Sprintf("%d:%s=%s", r.Offset, r.Key, r.Value))
		}
	}
	return records
}

func (f releaseFixture) writeQueue(ctx context.Context) {
	f.Nodes[0].CreateStream("jobs", 1)
	f.must(f.queue.Create(ctx, 0, client.Earliest()))
	f.setQueue(map[string]any{"max_attempts": 7})
	f.publish("delayed", f.at(int64(releaseJobDelay.Seconds())))
	f.publish("rejected", "0")
	f.work("rejected", kgo.AckReject)
	f.publish("accepted", "0")
	f.share = f.dial(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"))
	f.work("accepted", kgo.AckAccept)
	f.share.Close()
	f.share = nil
	f.publish("ready", "0")
}

func (f releaseFixture) checkQueue(ctx context.Context) {
	f.wantAPI(queuePath+"/g/settings", `"max_attempts":7`)
	f.work("ready", kgo.AckAccept)
	f.wantAPI(queuePath+"/g/dead-letters", `"offset":1,"reason":"rejected","attempts":1`)
	f.share = f.dial(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"))
	f.must(nil, f.queue.Redrive(ctx, 0, 1))
	f.work("rejected", kgo.AckAccept)
	f.acceptAt(int(releaseJobDelay.Seconds()), "delayed")
}

func (f releaseFixture) writeTopics(ctx context.Context) {
	f.must(f.admin.CreateTopic(ctx, 2, -1, map[string]*string{"segment.ms": new("1000")}, "events"))
	f.must(f.admin.CreateTopic(ctx, 1, -1, map[string]*string{
		"segment.ms": new("1000"), "cleanup.policy": new("compact"), "min.cleanable.dirty.ratio": new("0"),
	}, "compacted"))
	for _, topic := range []string{"events", "compacted"} {
		f.produce(ctx, f.kafka, topic, "a", "old")
		f.produce(ctx, f.kafka, topic, "a", "sealed")
		time.Sleep(2 * time.Second)
		f.produce(ctx, f.kafka, topic, "b", "active")
		f.setTopic(topic, "segment.ms", "86400000")
	}
	time.Sleep(5 * time.Second)
	f.want("[1:a=sealed 2:b=active]", f.consume(ctx, "compacted", 2))
}

func (f releaseFixture) checkTopics(ctx context.Context) {
	topics, err := f.admin.ListTopics(ctx)
	names := slices.DeleteFunc(topics.Names(), regexp.MustCompile(`^v\d-`).MatchString)
	f.want("[changed compacted events idempotent jobs payments] 2 <nil>", names, len(topics["events"].Partitions), err)
	f.want(fmt.Sprint(len(f.Nodes)+f.down), topics["events"].Partitions.NumReplicas())
	described, err := f.admin.DescribeTopicConfigs(ctx, "compacted")
	f.must(nil, err)
	configs := map[string]string{}
	for _, c := range described[0].Configs {
		configs[c.Key] = c.MaybeValue()
	}
	f.want("compact 86400000", configs["cleanup.policy"], configs["segment.ms"])

	f.Nodes[0].CreateStream("new", 1)
	for _, topic := range []string{"events", "compacted", "new"} {
		f.produce(ctx, f.kafka, topic, "c", "new")
	}
	f.want("[0:a=old 1:a=sealed 2:b=active 3:c=new]", f.consume(ctx, "events", 4))
	f.want("[1:a=sealed 2:b=active 3:c=new]", f.consume(ctx, "compacted", 3))
}

func (f releaseFixture) writeProducer(ctx context.Context) {
	f.Nodes[0].CreateStream("idempotent", 1)
	f.produce(ctx, f.kafka, "idempotent", "a", "first")
	f.produce(ctx, f.kafka, "idempotent", "a", "second")
}

func (f releaseFixture) checkProducer(ctx context.Context) {
	described, err := f.admin.DescribeProducers(ctx, kadm.TopicsSet{"idempotent": {0: {}}})
	producers := described.SortedProducers()
	f.want("1 <nil>", len(producers), err)
	p := producers[0]
	if id, _, err := f.kafka.ProducerID(ctx); err != nil || id == p.ProducerID {
		f.t.Fatalf("got producer ID %d, %v, want an unused one", id, err)
	}
	topics, err := f.admin.ListTopics(ctx, "idempotent")
	f.must(nil, err)
	// Sequence 1 is a duplicate and returns its original offset. Sequence 2 is appended.
	for _, sequence := range []int32{1, 2} {
		record, err := recordbatch.AppendRecord(nil, 0, 0, nil, nil, nil)
		f.must(nil, err)
		batch := (&kmsg.RecordBatch{
			Length: int32(recordbatch.HeaderSize - 12 + len(record)), Magic: 2, NumRecords: 1, Records: record,
			FirstTimestamp: p.LastTimestamp, MaxTimestamp: p.LastTimestamp,
			ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, FirstSequence: sequence,
		}).AppendTo(nil)
		recordbatch.UpdateCRC(batch)
		req := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{{
			TopicID: topics["idempotent"].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}},
		}}}
		resp, err := req.RequestWith(ctx, f.kafka.Broker(int(topics["idempotent"].Partitions[0].Leader)))
		f.must(nil, err)
		result := resp.Topics[0].Partitions[0]
		f.must(nil, kerr.ErrorForCode(result.ErrorCode))
		f.want(fmt.Sprint(sequence), result.BaseOffset)
	}
}

func (f releaseFixture) transact(ctx context.Context, topic, id string, end kgo.TransactionEndTry) {
	c := f.dial(kgo.TransactionalID(id))
	f.must(nil, c.BeginTransaction())
	f.produce(ctx, c, topic, "by", id)
	f.must(nil, c.EndTransaction(ctx, end))
	time.Sleep(time.Second) // the marker may be written after the response
}

func (f releaseFixture) writeTransactions(ctx context.Context) {
	f.Nodes[0].CreateStream("payments", 1)
	f.transact(ctx, "payments", "a", kgo.TryAbort)
	f.transact(ctx, "payments", "b", kgo.TryCommit)
}

func (f releaseFixture) checkTransactions(ctx context.Context) {
	described, err := f.admin.DescribeTransactions(ctx, "a", "b")
	f.want("CompleteAbort CompleteCommit <nil>", described["a"].State, described["b"].State, err)
	f.transact(ctx, "payments", "a", kgo.TryCommit)
	f.want("[2:by=b 4:by=a]", f.consume(ctx, "payments", 2))
}

func (f releaseFixture) writeOffsets(ctx context.Context) {
	offsets := kadm.OffsetsList{{Topic: "events", At: 2, Metadata: "note"}}
	f.must(nil, f.admin.CommitAllOffsets(ctx, "readers", offsets.Offsets()))
}

func (f releaseFixture) checkOffsets(ctx context.Context) {
	offsets, err := f.admin.FetchOffsets(ctx, "readers")
	f.want("2 note <nil>", offsets["events"][0].At, offsets["events"][0].Metadata, err)
	f.must(nil, f.admin.CommitAllOffsets(ctx, "readers", kadm.OffsetsList{{Topic: "events", At: 3}}.Offsets()))
}

func (f releaseFixture) writeCache(ctx context.Context) {
	admin, err := client.NewAdmin(f.Nodes[0].AdminConfig())
	f.must(nil, err)
	f.must(nil, admin.CreateCache(ctx, "cache", client.CacheOptions{Shards: 1}))
	c := f.native.Cache("cache")
	putKey(f.t, c, "expired", []byte("x"), releaseDataAge/2)
	putKey(f.t, c, "deleted", []byte("x"), 0)
	f.must(c.Delete(ctx, "deleted"))
	f.must(c.Add(ctx, "hits", 41))
	keyVersion := putKey(f.t, c, "key", []byte("value"), time.Hour)
	putKey(f.t, c, "version of key", fmt.Append(nil, keyVersion), 0)
}

func (f releaseFixture) checkCache(ctx context.Context) {
	c := f.native.Cache("cache")
	entries, err := c.GetMany(ctx, "key", "version of key", "expired", "deleted")
	f.must(nil, err)
	key := entries[0]
	f.want(string(entries[1].Value), key.Version)
	f.want("value true false false", string(key.Value), key.TTL > 0, entries[2].Exists, entries[3].Exists)
	applied, next, err := c.PutIf(ctx, "key", []byte("new"), 0, key.Version)
	f.want("true true <nil>", applied, next > key.Version, err)
	hits, err := c.Add(ctx, "hits", 1)
	f.want("42 <nil>", hits, err)
}

func (f releaseFixture) registry() registryClient {
	return registryClient{t: f.t, addr: f.Nodes[0].Addrs().SchemaRegistry}
}

func (f releaseFixture) writeSchemas(context.Context) {
	f.want("1", f.registry().register("events-value", "Event").ID)
}

func (f releaseFixture) checkSchemas(context.Context) {
	stored := f.registry().call(http.MethodGet, "/subjects/events-value/versions/1", "")
	f.want(`1 {"name":"Event","type":"record","fields":[]}`, stored.ID, stored.Schema)
	next := 2
	if f.has(beforeVersion2) {
		next = lastImportedSchemaID + 1
	}
	id := f.registry().register("new-value", "New").ID
	f.want(fmt.Sprint(true, f.restored), id >= next, id > next) // a restored registry skips IDs
}

// newUserAdmin creates a user that may manage users and ACLs, which anonymous clients may not.
func (f releaseFixture) newUserAdmin(name string) *kadm.Client {
	var user struct{ Secret string }
	created := f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/users", apitypes.CreateUserRequest{Name: name})
	f.must(nil, json.Unmarshal(created, &user))
	for _, action := range []string{"tenant.manage", "rbac.policy.manage"} {
		f.Nodes[0].CallAPI(http.MethodPost, releaseTenant+"/rbac/policies",
			apitypes.Policy{Subject: "user:" + name, Action: action, Object: "tenant:default"})
	}
	time.Sleep(time.Second) // for the other nodes
	return kadm.NewClient(f.dial(kgo.SASL(scram.Auth{User: name, Pass: user.Secret}.AsSha256Mechanism())))
}

func (f releaseFixture) allowWrites(ctx context.Context, admin *kadm.Client, topic string) {
	created, err := admin.CreateACLs(ctx, kadm.NewACLs().Allow("User:app").Topics(topic).
		ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpWrite))
	f.must(nil, err)
	f.must(nil, created[0].Err)
	time.Sleep(time.Second) // for the other nodes
}

func (f releaseFixture) writeUsers(ctx context.Context) {
	admin := f.newUserAdmin("admin")
	altered, err := admin.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{
		{User: "app", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: releasePassword},
	})
	f.must(nil, errors.Join(err, altered.Error()))
	f.allowWrites(ctx, admin, "events")
}

func (f releaseFixture) checkUsers(ctx context.Context) {
	user := kgo.SASL(scram.Auth{User: "app", Pass: releasePassword}.AsSha256Mechanism())
	f.produce(ctx, f.dial(user), "events", "by", "app")
	denied := f.dial(user).ProduceSync(ctx, &kgo.Record{Topic: "payments"}).FirstErr()
	f.want(kerr.TopicAuthorizationFailed.Error(), denied)
	f.allowWrites(ctx, f.newUserAdmin("new-admin"), "payments")
	f.produce(ctx, f.dial(user), "payments", "by", "app")
}
