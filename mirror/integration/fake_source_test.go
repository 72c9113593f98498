package integration

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

// fakeSource is a Kafka broker whose logs a test can put into states that a real one rarely reaches. Each topic has one
// partition. The package compat/mirror uses Apache Kafka instead.
type fakeSource struct {
	t    *testing.T
	addr string
	// advertisedHost, if set, replaces the IP address in responses. Set it before the first request.
	advertisedHost string
	listener       net.Listener
	wg             sync.WaitGroup

	mu                sync.Mutex
	conns             []net.Conn
	clusterID         string
	fetchVersion      int16
	topics            map[string]*fakeTopic
	groups            map[string]map[string]int64 // offsets by group and topic
	repeatedPartition bool                        // a fetch has named a partition twice
	denyGroups        bool
	failGroups        map[string]*kerr.Error // fails the OffsetFetch of these
	members           map[string][]string    // the topics of each group that has a member
	garbledGroup      string                 // the response with its offsets is cut short
	deadBroker        bool                   // the metadata lists a second broker, which rejects connections
	// tamper, if set, changes each encoded fetch response, including its length.
	tamper func([]byte) []byte
}

type fakeTopic struct {
	id         ids.TopicID
	epoch      int32
	start, end int64
	batches    [][]byte
	configs    map[string]string
	open       map[int64]int64 // the first offset of each producer's open transaction
	stalled    bool            // fetches return no records
	unreadable bool            // the user lacks the permission Read
	hidden     bool            // it also lacks Describe
	leaderless bool
}

func startFakeSource(t *testing.T, topics ...string) *fakeSource {
	s := &fakeSource{t: t, addr: "127.0.0.1:0", clusterID: "source", fetchVersion: 13, topics: map[string]*fakeTopic{}}
	for _, name := range topics {
		s.topics[name] = &fakeTopic{id: ids.NewTopicID(), configs: map[string]string{"retention.ms": "1000"}}
	}
	s.start()
	t.Cleanup(s.stop)
	return s
}

func (s *fakeSource) start() {
	var err error
	s.listener, err = memnet.Of(s.t).Listen(s.t.Context(), "tcp", s.addr)
	testutil.Must(s.t, err)
	s.addr = s.listener.Addr().String()
	s.wg.Go(func() {
		for conn, err := s.listener.Accept(); err == nil; conn, err = s.listener.Accept() {
			s.mu.Lock()
			s.conns = append(s.conns, conn)
			s.mu.Unlock()
			s.wg.Go(func() { s.serve(conn) })
		}
	})
}

func (s *fakeSource) stop() {
	_ = s.listener.Close()
	time.Sleep(time.Millisecond) // fake time advances only after the accept loop has ended
	s.mu.Lock()
	for _, conn := range s.conns {
		_ = conn.Close()
	}
	s.mu.Unlock()
	s.wg.Wait()
}

// edit changes a topic atomically.
func (s *fakeSource) edit(name string, change func(*fakeTopic)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.topics[name])
}

// write appends one batch for each value.
func (s *fakeSource) write(name string, values ...string) {
	s.edit(name, func(t *fakeTopic) {
		for _, v := range values {
			t.append(recordbatch.BuilderOptions{}, v)
		}
	})
}

// append adds one batch. Each value is also its record's key.
func (t *fakeTopic) append(o recordbatch.BuilderOptions, values ...string) {
	o.BaseOffset, o.LeaderEpoch = t.end, t.epoch
	b := recordbatch.NewBuilder(nil, o)
	for _, v := range values {
		b.Append(time.Now().UnixMilli(), []byte(v[:min(len(v), 8)]), []byte(v))
	}
	batch, _ := b.Build()
	t.batches, t.end = append(t.batches, batch), t.end+int64(len(values))
}

func (t *fakeTopic) appendInTransaction(producer int64, values ...string) {
	if t.open == nil {
		t.open = map[int64]int64{}
	}
	if _, ok := t.open[producer]; !ok {
		t.open[producer] = t.end
	}
	t.append(recordbatch.BuilderOptions{Transactional: true, Producer: &recordbatch.Producer{ID: producer}}, values...)
}

// The types of control records.
const (
	abortMarker byte = iota
	commitMarker
	unknownControl = 9
)

func (t *fakeTopic) appendControl(producer int64, kind byte) {
	if kind != unknownControl {
		delete(t.open, producer)
	}
	t.append(recordbatch.BuilderOptions{
		Transactional: true, Control: true, Producer: &recordbatch.Producer{ID: producer, BaseSequence: -1},
	}, string([]byte{0, 0, 0, kind}))
}

// truncate keeps the first n batches, each of which must have one record.
func (t *fakeTopic) truncate(n int) { t.batches, t.end = t.batches[:n], int64(n) }

func (s *fakeSource) serve(conn net.Conn) {
	defer conn.Close()
	for {
		var size [4]byte
		if _, err := io.ReadFull(conn, size[:]); err != nil {
			return
		}
		frame := make([]byte, binary.BigEndian.Uint32(size[:]))
		if _, err := io.ReadFull(conn, frame); err != nil {
			return
		}
		r := kbin.Reader{Src: frame}
		req := kmsg.RequestForKey(r.Int16())
		req.SetVersion(r.Int16())
		out := binary.BigEndian.AppendUint32(make([]byte, 4), uint32(r.Int32()))
		r.NullableString()
		if req.IsFlexible() {
			kmsg.SkipTags(&r)
			if req.Key() != kmsg.ApiVersions.Int16() {
				out = append(out, 0)
			}
		}
		if req.ReadFrom(r.Src) != nil {
			return
		}
		out = s.respond(req).AppendTo(out)
		s.mu.Lock()
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.Group == s.garbledGroup {
			out = out[:len(out)-3]
		}
		binary.BigEndian.PutUint32(out, uint32(len(out)-4))
		if s.tamper != nil && req.Key() == kmsg.Fetch.Int16() {
			out = s.tamper(out)
		}
		s.mu.Unlock()
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}

func (s *fakeSource) respond(req kmsg.Request) kmsg.Response {
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		deadline := time.Now().Add(time.Duration(fetch.MaxWaitMillis) * time.Millisecond)
		for ; ; time.Sleep(50 * time.Millisecond) {
			if resp, ready := s.fetch(fetch); ready || !time.Now().Before(deadline) {
				return resp
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch resp := req.ResponseKind().(type) {
	case *kmsg.ApiVersionsResponse:
		for key, version := range map[kmsg.Key]int16{
			kmsg.ApiVersions: 3, kmsg.Metadata: s.fetchVersion - 3, kmsg.Fetch: s.fetchVersion, kmsg.ListOffsets: 4,
			kmsg.DescribeConfigs: 2, kmsg.ListGroups: 2, kmsg.FindCoordinator: 2, kmsg.OffsetFetch: 5,
			kmsg.DescribeGroups: 2,
		} {
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key.Int16(), MaxVersion: version})
		}
		return resp
	case *kmsg.MetadataResponse:
		s.describeTopics(req.(*kmsg.MetadataRequest), resp)
		return resp
	case *kmsg.DescribeConfigsResponse:
		for _, r := range req.(*kmsg.DescribeConfigsRequest).Resources {
			out := kmsg.DescribeConfigsResponseResource{ResourceType: r.ResourceType, ResourceName: r.ResourceName}
			for name, value := range cmp.Or(s.topics[r.ResourceName], &fakeTopic{}).configs {
				out.Configs = append(out.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
			}
			resp.Resources = append(resp.Resources, out)
		}
		return resp
	case *kmsg.ListGroupsResponse:
		if s.denyGroups {
			return resp
		}
		for name := range s.groups {
			if errors.Is(s.failGroups[name], kerr.CoordinatorNotAvailable) {
				continue
			}
			resp.Groups = append(resp.Groups, kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: "consumer"})
		}
		return resp
	case *kmsg.DescribeGroupsResponse:
		for _, name := range req.(*kmsg.DescribeGroupsRequest).Groups {
			resp.Groups = append(resp.Groups, s.describeGroup(name))
		}
		return resp
	case *kmsg.FindCoordinatorResponse:
		resp.Host, resp.Port = s.hostPort()
		return resp
	case *kmsg.OffsetFetchResponse:
		if s.denyGroups {
			resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
			return resp
		}
		if err := s.failGroups[req.(*kmsg.OffsetFetchRequest).Group]; err != nil {
			resp.ErrorCode = err.Code
			return resp
		}
		for topic, offset := range s.groups[req.(*kmsg.OffsetFetchRequest).Group] {
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{
				Topic: topic, Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Offset: offset, LeaderEpoch: 50}},
			})
		}
		return resp
	case *kmsg.ListOffsetsResponse:
		for _, r := range req.(*kmsg.ListOffsetsRequest).Topics {
			t := cmp.Or(s.topics[r.Topic], &fakeTopic{})
			p := kmsg.ListOffsetsResponseTopicPartition{Offset: map[int64]int64{-1: t.end, -2: t.start}[r.Partitions[0].Timestamp]}
			if t.leaderless {
				p.ErrorCode = kerr.NotLeaderForPartition.Code
			}
			if req.(*kmsg.ListOffsetsRequest).IsolationLevel == 1 {
				for _, first := range t.open {
					p.Offset = min(p.Offset, first)
				}
			}
			resp.Topics = append(resp.Topics,
				kmsg.ListOffsetsResponseTopic{Topic: r.Topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{p}})
		}
		return resp
	}
	panic(fmt.Sprintf("a mirror must not send %T", req))
}

func (s *fakeSource) describeGroup(name string) kmsg.DescribeGroupsResponseGroup {
	g := kmsg.DescribeGroupsResponseGroup{Group: name, ProtocolType: "consumer"}
	if s.denyGroups {
		g.ErrorCode = kerr.GroupAuthorizationFailed.Code
	} else if topics := s.members[name]; topics != nil {
		subscription := kmsg.ConsumerMemberMetadata{Topics: topics}
		g.Members = []kmsg.DescribeGroupsResponseGroupMember{{ProtocolMetadata: subscription.AppendTo(nil)}}
	}
	return g
}

func (s *fakeSource) hostPort() (string, int32) {
	host, port, _ := net.SplitHostPort(s.addr)
	number, _ := strconv.Atoi(port)
	return cmp.Or(s.advertisedHost, host), int32(number)
}

// commit sets a group's offset for a topic.
func (s *fakeSource) commit(group, topic string, offset int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.groups == nil {
		s.groups = map[string]map[string]int64{}
	}
	if s.groups[group] == nil {
		s.groups[group] = map[string]int64{}
	}
	s.groups[group][topic] = offset
}

func (s *fakeSource) describeTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	host, port := s.hostPort()
	resp.ClusterID, resp.Brokers = new(s.clusterID), []kmsg.MetadataResponseBroker{{Host: host, Port: port}}
	if s.deadBroker {
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: 1, Host: host, Port: 1})
	}
	if req.Topics == nil {
		for name, t := range s.topics {
			if !t.hidden {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			}
		}
	}
	for _, r := range req.Topics {
		out := kmsg.MetadataResponseTopic{Topic: r.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code}
		if t := s.topics[*r.Topic]; t != nil && t.hidden {
			out.ErrorCode = kerr.TopicAuthorizationFailed.Code
		} else if t != nil {
			out.ErrorCode, out.TopicID, out.Partitions = 0, t.id, []kmsg.MetadataResponseTopicPartition{{LeaderEpoch: t.epoch}}
			if t.leaderless {
				out.Partitions[0].Leader, out.Partitions[0].ErrorCode = -1, kerr.LeaderNotAvailable.Code
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
}

func (s *fakeSource) fetch(req *kmsg.FetchRequest) (_ *kmsg.FetchResponse, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp, total := req.ResponseKind().(*kmsg.FetchResponse), 0
	seen := map[*fakeTopic]bool{}
	for _, r := range req.Topics {
		t, want, p := s.topics[r.Topic], r.Partitions[0], kmsg.NewFetchResponseTopicPartition()
		for _, candidate := range s.topics {
			if candidate.id == r.TopicID {
				t = candidate
			}
		}
		s.repeatedPartition, seen[t] = s.repeatedPartition || t != nil && seen[t], true
		switch {
		case t == nil:
			p.ErrorCode = kerr.UnknownTopicID.Code
		case t.unreadable:
			p.ErrorCode = kerr.TopicAuthorizationFailed.Code
		case want.CurrentLeaderEpoch != t.epoch:
			p.ErrorCode = kerr.FencedLeaderEpoch.Code
		case want.FetchOffset < t.start || want.FetchOffset > t.end:
			p.ErrorCode = kerr.OffsetOutOfRange.Code
		default:
			p.LogStartOffset, p.HighWatermark, p.LastStableOffset = t.start, t.end, t.end
			p.RecordBatches = t.read(want.FetchOffset, int(req.MaxBytes)-total, total == 0)
			total += len(p.RecordBatches)
		}
		ready = ready || p.ErrorCode != 0 || total > 0
		resp.Topics = append(resp.Topics,
			kmsg.FetchResponseTopic{Topic: r.Topic, TopicID: r.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}})
	}
	return resp, ready
}

// read cuts the last batch short, as Kafka does.
func (t *fakeTopic) read(from int64, maxBytes int, firstWhole bool) (data []byte) {
	first := slices.IndexFunc(t.batches, func(b []byte) bool {
		return int64(binary.BigEndian.Uint64(b))+int64(binary.BigEndian.Uint32(b[23:])) >= from
	})
	if first < 0 || t.stalled {
		return nil
	}
	if firstWhole {
		maxBytes = max(maxBytes, len(t.batches[first]))
	}
	for _, b := range t.batches[first:] {
		if data = append(data, b...); len(data) >= maxBytes {
			return data[:max(maxBytes, 0)]
		}
	}
	return data
}
