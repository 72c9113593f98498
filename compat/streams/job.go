package streams

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

const (
	wordsPerLine = 5
	// Each Feed draws from a window of vocabulary words and then slides the window by wordStep. Most counts therefore
	// change during several feeds and must stay constant afterwards.
	vocabulary = 100
	wordStep   = 20
	// pollInterval is the delay between checks of a condition.
	pollInterval = 100 * time.Millisecond
)

// Job owns the topics of one word count application. It produces the input and verifies the output. It is not safe
// for concurrent use.
type Job struct {
	ID string // application.id, and the prefix of all topic names

	mode        Mode
	addr        string
	partitions  int32
	cl          *kgo.Client
	adm         *kadm.Client
	checker     *countChecker
	next        map[int32]int64 // next offset to read in each output partition
	feeds       int
	dirtyCloses int // total across all instances at the previous Verify
}

// NewJob creates the input and output topics for the application id. addr lists brokers, separated by commas.
func NewJob(ctx context.Context, addr, id string, partitions int32, mode Mode) (*Job, error) {
	cl, err := dial(addr)
	if err != nil {
		return nil, err
	}
	j := &Job{
		ID: id, addr: addr, partitions: partitions, cl: cl, adm: kadm.NewClient(cl), checker: newCountChecker(),
		next: map[int32]int64{}, mode: mode,
	}
	keep := map[string]*string{"retention.ms": kadm.StringPtr("-1"), "retention.bytes": kadm.StringPtr("-1")}
	res, err := j.adm.CreateTopics(ctx, partitions, -1, keep, j.inputTopic(), j.outputTopic())
	if err == nil {
		err = res.Error()
	}
	if err != nil {
		cl.Close()
		return nil, fmt.Errorf("create the topics of %s: %w", id, err)
	}
	return j, nil
}

func dial(addr string) (*kgo.Client, error) {
	return kgo.NewClient(kgo.SeedBrokers(strings.Split(addr, ",")...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(2*time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration {
			return 50 * time.Millisecond
		}), kgo.MetadataMinAge(50*time.Millisecond))
}

// MoveTo continues the job on a cluster that has copies of its topics, with the same offsets. Instances use the new
// address from their next start.
func (j *Job) MoveTo(addr string) error {
	cl, err := dial(addr)
	if err != nil {
		return err
	}
	j.cl.Close()
	j.addr, j.cl, j.adm = addr, cl, kadm.NewClient(cl)
	return nil
}

// SetGroupConfig sets a config of the application's group, such as streams.session.timeout.ms.
func (j *Job) SetGroupConfig(ctx context.Context, name, value string) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: j.ID,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}
	resp, err := req.RequestWith(ctx, j.cl)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("set %s of %s: %w", name, j.ID, err)
	}
	return nil
}

// Close closes the job's Kafka client. It does not delete the topics.
func (j *Job) Close() { j.cl.Close() }

// The input and the output do not start with ID-, so permissions on the internal topics do not cover them.
func (j *Job) inputTopic() string       { return j.ID + "_lines" }
func (j *Job) outputTopic() string      { return j.ID + "_output" }
func (j *Job) repartitionTopic() string { return j.ID + "-words-repartition" }
func (j *Job) changelogTopic() string   { return j.ID + "-counts-changelog" }

// Feed produces n lines at rate lines per second and waits until all are acknowledged. The producer is idempotent and
// retries indefinitely, so each line is written exactly once.
func (j *Job) Feed(ctx context.Context, random *rand.Rand, n, rate int) error {
	first := j.feeds * wordStep
	j.feeds++
	began := time.Now()
	failed := make(chan error, 1)
	var all []string
	for i := range n {
		words := make([]string, wordsPerLine)
		for k := range words {
			words[k] = "word-" + strconv.Itoa(first+random.IntN(vocabulary))
		}
		all = append(all, words...)
		record := &kgo.Record{
			Topic: j.inputTopic(), Partition: int32(i) % j.partitions, Value: []byte(strings.Join(words, " ")),
		}
		j.cl.Produce(ctx, record, func(_ *kgo.Record, err error) {
			if err != nil {
				select {
				case failed <- err:
				default:
				}
			}
		})
		if ahead := time.Duration(i+1)*time.Second/time.Duration(rate) - time.Since(began); ahead > 0 {
			if err := harness.Sleep(ctx, ahead); err != nil {
				return err
			}
		}
	}
	if err := j.cl.Flush(ctx); err != nil {
		return fmt.Errorf("flush lines: %w", err)
	}
	select {
	case err := <-failed:
		return fmt.Errorf("write lines: %w", err)
	default:
		j.checker.addWritten(all)
		return nil
	}
}

// Verify waits until the application has committed all input and checks the new counts. It returns the problems found
// and the number of dirty task closes since the previous call.
//
// Set exact if no process was killed since the previous call. Overcounting is then a problem, unless there was a
// dirty close. In the exactly-once modes, it always is.
//
// Verify polls alive while waiting and stops if it returns an error.
func (j *Job) Verify(
	ctx context.Context, exact bool, apps []*App, alive func() error,
) (problems []string, dirtyCloses int, err error) {
	// Wait for the input topic first, because processing it appends to the repartition topic.
	topics := []string{j.inputTopic()}
	if j.mode != Flink {
		topics = append(topics, j.repartitionTopic())
	}
	for _, topic := range topics {
		err := j.retry(ctx, alive, func() error { return j.checkCommitted(ctx, topic) })
		if err != nil {
			return nil, 0, err
		}
	}
	if err := j.retry(ctx, alive, func() error {
		return j.read(ctx, j.outputTopic(), j.next, func(r *kgo.Record) {
			j.checker.setCount(string(r.Key), decodeCount(r.Value))
		})
	}); err != nil {
		return nil, 0, err
	}
	before := j.dirtyCloses
	j.dirtyCloses = 0
	for _, app := range apps {
		n, err := app.DirtyCloses()
		if err != nil {
			return nil, 0, err
		}
		j.dirtyCloses += n
	}
	dirtyCloses = j.dirtyCloses - before
	if j.mode != AtLeastOnce {
		return j.checker.checkExactlyOnce(), dirtyCloses, nil
	}
	return j.checker.check(exact && dirtyCloses == 0), dirtyCloses, nil
}

// retry calls check until it succeeds, alive fails, or ctx is done.
func (j *Job) retry(ctx context.Context, alive, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		if err := alive(); err != nil {
			return err
		}
		if sleepErr := harness.Sleep(ctx, pollInterval); sleepErr != nil {
			return fmt.Errorf("%w: %w", sleepErr, err)
		}
	}
}

// checkCommitted returns an error unless the group has committed the end offset of every partition of topic.
func (j *Job) checkCommitted(ctx context.Context, topic string) error {
	ends, err := j.adm.ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err
	}
	offsets, err := j.adm.FetchOffsets(ctx, j.ID)
	if err == nil {
		err = offsets.Error()
	}
	if err != nil {
		return err
	}
	for _, end := range ends[topic] {
		// An empty partition has no commit; the zero value matches its end offset.
		if commit, _ := offsets.Lookup(topic, end.Partition); commit.At != end.Offset {
			return fmt.Errorf("partition %d of %s: end offset %d, committed offset %d", end.Partition, topic,
				end.Offset, commit.At)
		}
	}
	return nil
}

// read calls visit for each committed record from the offsets in next to the current end offsets, and advances next.
func (j *Job) read(ctx context.Context, topic string, next map[int32]int64, visit func(*kgo.Record)) error {
	ends, err := j.adm.ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return err
	}
	open, assign := map[int32]int64{}, map[int32]kgo.Offset{}
	for _, end := range ends[topic] {
		if from := next[end.Partition]; from < end.Offset {
			open[end.Partition], assign[end.Partition] = end.Offset, kgo.NewOffset().At(from)
		}
	}
	if len(open) == 0 {
		return nil
	}
	reader, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(j.addr, ",")...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: assign}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer reader.Close()
	for len(open) > 0 {
		fetches := reader.PollFetches(ctx)
		if ctx.Err() != nil {
			return fmt.Errorf("read %s to the end: %w", topic, context.Cause(ctx))
		}
		for _, e := range fetches.Errors() {
			return fmt.Errorf("fetch of %s %d: %w", e.Topic, e.Partition, e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			end, ok := open[r.Partition]
			if !ok {
				return
			}
			if !r.Attrs.IsControl() {
				visit(r)
			}
			next[r.Partition] = r.Offset + 1
			// Compaction never removes the last record, so this offset is always reached.
			if r.Offset+1 >= end {
				delete(open, r.Partition)
			}
		})
	}
	return nil
}

// decodeCount decodes a big-endian int64. It returns -1 if b has the wrong length.
func decodeCount(b []byte) int64 {
	if len(b) != 8 {
		return -1
	}
	return int64(binary.BigEndian.Uint64(b))
}

// CheckTopics checks the configuration and partition counts of the application's changelog and repartition topics.
func (j *Job) CheckTopics(ctx context.Context) error {
	want := map[string]map[string]string{
		j.changelogTopic(): {"cleanup.policy": "compact", "message.timestamp.type": "CreateTime"},
		j.repartitionTopic(): {
			"cleanup.policy": "delete", "retention.ms": "-1", "segment.bytes": "52428800",
			"message.timestamp.type": "CreateTime",
		},
	}
	configs, err := j.adm.DescribeTopicConfigs(ctx, j.changelogTopic(), j.repartitionTopic())
	if err != nil {
		return err
	}
	for topic, wanted := range want {
		c, err := configs.On(topic, nil)
		if err == nil {
			err = c.Err
		}
		if err != nil {
			return fmt.Errorf("%s: %w", topic, err)
		}
		for _, entry := range c.Configs {
			if value, ok := wanted[entry.Key]; ok && entry.MaybeValue() != value {
				return fmt.Errorf("%s of %s is %q, want %q", entry.Key, topic, entry.MaybeValue(), value)
			}
			delete(wanted, entry.Key)
		}
		if len(wanted) > 0 {
			return fmt.Errorf("%s has no configuration %v", topic, wanted)
		}
	}
	topics, err := j.adm.ListTopics(ctx, j.changelogTopic(), j.repartitionTopic())
	if err == nil {
		err = topics.Error()
	}
	if err != nil {
		return err
	}
	for name, detail := range topics {
		if len(detail.Partitions) != int(j.partitions) {
			return fmt.Errorf("%s has %d partitions, want %d", name, len(detail.Partitions), j.partitions)
		}
	}
	return nil
}

// AwaitPurged waits until the application has deleted all records from the repartition topic.
func (j *Job) AwaitPurged(ctx context.Context, alive func() error) error {
	topic := j.repartitionTopic()
	return j.retry(ctx, alive, func() error {
		starts, err := j.adm.ListStartOffsets(ctx, topic)
		if err == nil {
			err = starts.Error()
		}
		if err != nil {
			return err
		}
		ends, err := j.adm.ListEndOffsets(ctx, topic)
		if err == nil {
			err = ends.Error()
		}
		if err != nil {
			return err
		}
		purged := int64(0)
		for _, end := range ends[topic] {
			start, _ := starts.Lookup(topic, end.Partition)
			if start.Offset != end.Offset {
				return fmt.Errorf("partition %d of %s still begins at %d and ends at %d", end.Partition, topic,
					start.Offset, end.Offset)
			}
			purged += start.Offset
		}
		if purged == 0 {
			return errors.New("no records were written to " + topic)
		}
		return nil
	})
}

// CheckChangelog checks that the last changelog record for each word matches the count seen by the latest Verify. It
// also returns the number of records left after compaction and the total number of count updates.
func (j *Job) CheckChangelog(ctx context.Context) (left, updates int64, problems []string, err error) {
	last := map[string]int64{}
	err = j.read(ctx, j.changelogTopic(), map[int32]int64{}, func(r *kgo.Record) {
		last[string(r.Key)] = decodeCount(r.Value)
		left++
	})
	if err != nil {
		return 0, 0, nil, err
	}
	for word, n := range j.checker.counted {
		if last[word] != n {
			problems = append(problems, fmt.Sprintf("%s: counted %d, changelog has %d", word, n, last[word]))
		}
	}
	if len(last) != len(j.checker.counted) {
		problems = append(problems, fmt.Sprintf("%d words were counted, the changelog has %d", len(j.checker.counted),
			len(last)))
	}
	return left, j.checker.updates, problems, nil
}

// Totals returns the number of words written and, as of the latest Verify, the number counted more than once.
func (j *Job) Totals() (written, duplicates int64) { return j.checker.totals() }

// Delete deletes the application's topics. All instances must be stopped.
func (j *Job) Delete(ctx context.Context) error {
	topics, err := j.adm.DeleteTopics(ctx, j.inputTopic(), j.outputTopic(), j.repartitionTopic(), j.changelogTopic())
	if err == nil {
		err = topics.Error()
	}
	if err != nil {
		return fmt.Errorf("delete the topics of %s: %w", j.ID, err)
	}
	return nil
}
