package queues

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// session is a share session for all partitions. Unlike a consumer, it never fetches ahead or acknowledges implicitly.
type session struct {
	q      *queue
	broker *kgo.Broker
	member string
	epoch  int32
}

func (q *queue) openSession() *session {
	return &session{q: q, broker: q.dial().Broker(int(q.leader().NodeID)), member: rand.Text()}
}

type fetchResult struct {
	jobs       []jobID
	lockMillis int32
	ackError   int16
}

func (s *session) send(topic kmsg.ShareFetchRequestTopic, maxRecords int32, wait time.Duration) fetchResult {
	req := kmsg.ShareFetchRequest{
		GroupID: &s.q.group, MemberID: &s.member, ShareSessionEpoch: s.epoch,
		MaxWaitMillis: int32(wait.Milliseconds()), MaxBytes: maxFetchBytes, MaxRecords: maxRecords, ShareAcquireMode: 1,
		Topics: []kmsg.ShareFetchRequestTopic{topic},
	}
	resp, err := req.RequestWith(s.q.t.Context(), s.broker)
	must(s.q.t, err)
	must(s.q.t, kerr.ErrorForCode(resp.ErrorCode))
	s.epoch++
	result := fetchResult{lockMillis: resp.AcquisitionLockTimeoutMillis}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			result.ackError = max(result.ackError, p.AcknowledgeErrorCode)
			for _, r := range p.AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					result.jobs = append(result.jobs, jobID{p.Partition, offset})
				}
			}
		}
	}
	return result
}

func (s *session) fetch(maxRecords int32, wait time.Duration) fetchResult {
	topic := kmsg.ShareFetchRequestTopic{TopicID: s.q.topicID}
	for p := range s.q.partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p})
	}
	return s.send(topic, maxRecords, wait)
}

// mustAcquire waits for jobs, and checks that exactly n are available.
func (s *session) mustAcquire(n int) (jobs []jobID) {
	s.q.t.Helper()
	s.q.await("jobs", func() bool {
		jobs = s.fetch(1000, time.Second).jobs
		return len(jobs) > 0
	})
	if len(jobs) != n {
		s.q.t.Fatalf("acquired %v, want %d jobs", jobs, n)
	}
	return jobs
}

// acknowledge applies status to offsets of the first partition, and returns the error code.
func (s *session) acknowledge(topic [16]byte, first, last int64, status kgo.AckStatus) int16 {
	partitions := []kmsg.ShareFetchRequestTopicPartition{{
		AcknowledgementBatches: []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{
			{FirstOffset: first, LastOffset: last, AcknowledgeTypes: []int8{int8(status)}},
		},
	}}
	return s.send(kmsg.ShareFetchRequestTopic{TopicID: topic, Partitions: partitions}, 0, 0).ackError
}

func TestIdleFetchReturnsRecordOfAnyPartition(t *testing.T) {
	t.Parallel()
	const wait = 10 * time.Second
	q := newQueue(t, startNode(t), 100)
	q.configureGroup("share.record.lock.duration.ms=3600000")
	q.add(1)
	s := q.openSession()
	s.mustAcquire(100)
	producer := q.dial(kgo.ProducerLinger(10 * time.Millisecond)) // most records arrive while the fetch waits
	for p := range q.partitions {
		started := time.Now()
		producer.Produce(t.Context(), newJobs(p, 1)[0], nil)
		if got := s.fetch(10, wait).jobs; !slices.Equal(got, []jobID{{p, 1}}) || time.Since(started) >= wait {
			t.Fatalf("got %v after %v, want the record of partition %d at once", got, time.Since(started), p)
		}
	}
}

func TestBusyPartitionsDoNotStarveOthers(t *testing.T) {
	t.Parallel()
	q := newQueue(t, startNode(t), 100)
	q.add(1)
	q.produce(q.kafka, slices.Concat(newJobs(0, 2000), newJobs(50, 2000), newJobs(99, 2000))...)
	s, served := q.openSession(), map[int32]bool{}
	for range q.partitions {
		for _, id := range s.fetch(10, time.Second).jobs {
			served[id.partition] = true
		}
	}
	if len(served) != int(q.partitions) {
		t.Errorf("%d fetches served only %d partitions", q.partitions, len(served))
	}
}
