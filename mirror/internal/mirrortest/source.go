package mirrortest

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
	"github.com/felixlog/felix/metadata"
)

// Source is a Kafka broker whose logs a test can put into states that a real one rarely reaches. Each topic has one
// partition. The package compat/mirror uses Apache Kafka instead.
//
// Once it serves requests, change its fields only inside Change or Edit.
type Source struct {
	t    *testing.T
	Addr string
	// AdvertisedHost, if set, replaces the IP address in responses. Set it before the first request.
	AdvertisedHost string
	listener       net.Listener
	wg             sync.WaitGroup

	mu                sync.Mutex
	conns             []net.Conn
	ClusterID         string
	FetchVersion      int16
	Topics            map[string]*Topic
	Groups            map[string]map[string]int64 // offsets by group and topic
	RepeatedPartition bool                        // a fetch has named a partition twice
	DenyGroups        bool
	FailGroups        map[string]*kerr.Error // fails the OffsetFetch of these
	Members           map[string][]string    // the topics of each group that has a member
	GarbledGroup      string                 // the response with its offsets is cut short
	DeadBroker        bool                   // the metadata lists a second broker, which rejects connections
	// Tamper, if set, changes each encoded fetch response, including its length.
	Tamper func([]byte) []byte
	// Intercept, if set, responds to each request. next returns the usual response. It is called without the lock, so it
	// may block or call Change.
	Intercept func(req kmsg.Request, next func() kmsg.Response) kmsg.Response
}

// Topic is a topic of a Source, and its only partition.
type Topic struct {
	ID         ids.TopicID
	Epoch      int32
	Start, End int64
	Batches    [][]byte
	Configs    map[string]string
	open       map[int64]int64 // the first offset of each producer's open transaction
	Stalled    bool            // fetches return no records
	Unreadable bool            // the user lacks the permission Read
	Hidden     bool            // it also lacks Describe
	Leaderless bool
}

// StartSource starts a source with empty topics. The test must be running under memnet.Test.
func StartSource(t *testing.T, topics ...string) *Source {
	s := &Source{t: t, Addr: "127.0.0.1:0", ClusterID: "source", FetchVersion: 13, Topics: map[string]*Topic{}}
	for _, name := range topics {
		s.Topics[name] = &Topic{ID: ids.NewTopicID(), Configs: map[string]string{"retention.ms": "1000"}}
	}
	s.Start()
	t.Cleanup(s.Stop)
	return s
}

// Start listens again after Stop, at the same address.
func (s *Source) Start() {
	var err error
	s.listener, err = memnet.Of(s.t).Listen(s.t.Context(), "tcp", s.Addr)
	testutil.Must(s.t, err)
	s.Addr = s.listener.Addr().String()
	s.wg.Go(func() {
		for conn, err := s.listener.Accept(); err == nil; conn, err = s.listener.Accept() {
			s.mu.Lock()
			s.conns = append(s.conns, conn)
			s.mu.Unlock()
			s.wg.Go(func() { s.serve(conn) })
		}
	})
}

// Stop closes the listener and all connections.
func (s *Source) Stop() {
	_ = s.listener.Close()
	time.Sleep(time.Millisecond) //nolint:forbidigo // fake time advances only after the accept loop has ended
	s.mu.Lock()
	for _, conn := range s.conns {
		_ = conn.Close()
	}
	s.mu.Unlock()
	s.wg.Wait()
}

// Edit changes a topic atomically.
func (s *Source) Edit(name string, change func(*Topic)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s.Topics[name])
}

// Write appends one batch for each value.
func (s *Source) Write(name string, values ...string) {
	s.Edit(name, func(t *Topic) {
		for _, v := range values {
			t.Append(recordbatch.BuilderOptions{}, v)
		}
	})
}

// Append adds one batch. Each value is also its record's key.
func (t *Topic) Append(o recordbatch.BuilderOptions, values ...string) {
	o.BaseOffset, o.LeaderEpoch = t.End, t.Epoch
	b := recordbatch.NewBuilder(nil, o)
	for _, v := range values {
		b.Append(time.Now().UnixMilli(), []byte(v[:min(len(v), 8)]), []byte(v))
	}
	batch, _ := b.Build()
	t.Batches, t.End = append(t.Batches, batch), t.End+int64(len(values))
}

// AppendInTransaction adds one batch to the producer's transaction.
func (t *Topic) AppendInTransaction(producer int64, values ...string) {
	if t.open == nil {
		t.open = map[int64]int64{}
	}
	if _, ok := t.open[producer]; !ok {
		t.open[producer] = t.End
	}
	t.Append(recordbatch.BuilderOptions{Transactional: true, Producer: &recordbatch.Producer{ID: producer}}, values...)
}

// The types of control records.
const (
	AbortMarker byte = iota
	CommitMarker
	UnknownControl = 9
)

// AppendControl adds a control batch of the given kind.
func (t *Topic) AppendControl(producer int64, kind byte) {
	if kind != UnknownControl {
		delete(t.open, producer)
	}
	t.Append(recordbatch.BuilderOptions{
		Transactional: true, Control: true, Producer: &recordbatch.Producer{ID: producer, BaseSequence: -1},
	}, string([]byte{0, 0, 0, kind}))
}

// Truncate keeps the first n batches, each of which must have one record.
func (t *Topic) Truncate(n int) { t.Batches, t.End = t.Batches[:n], int64(n) }

func (s *Source) serve(conn net.Conn) {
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
		out = s.respondOrIntercept(req).AppendTo(out)
		s.mu.Lock()
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && s.GarbledGroup != "" && fetch.Group == s.GarbledGroup {
			out = out[:len(out)-3]
		}
		binary.BigEndian.PutUint32(out, uint32(len(out)-4))
		if s.Tamper != nil && req.Key() == kmsg.Fetch.Int16() {
			out = s.Tamper(out)
		}
		s.mu.Unlock()
		if _, err := conn.Write(out); err != nil {
			return
		}
	}
}

func (s *Source) respondOrIntercept(req kmsg.Request) kmsg.Response {
	s.mu.Lock()
	intercept := s.Intercept
	s.mu.Unlock()
	if intercept == nil {
		return s.respond(req)
	}
	return intercept(req, func() kmsg.Response { return s.respond(req) })
}

func (s *Source) respond(req kmsg.Request) kmsg.Response {
	if fetch, ok := req.(*kmsg.FetchRequest); ok {
		deadline := time.Now().Add(time.Duration(fetch.MaxWaitMillis) * time.Millisecond)
		for ; ; time.Sleep(50 * time.Millisecond) { //nolint:forbidigo // a long poll in fake time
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
			kmsg.ApiVersions: 3, kmsg.Metadata: s.FetchVersion - 3, kmsg.Fetch: s.FetchVersion, kmsg.ListOffsets: 4,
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
			for name, value := range cmp.Or(s.Topics[r.ResourceName], &Topic{}).Configs {
				out.Configs = append(out.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value})
			}
			resp.Resources = append(resp.Resources, out)
		}
		return resp
	case *kmsg.ListGroupsResponse:
		if s.DenyGroups {
			return resp
		}
		for name := range s.Groups {
			if errors.Is(s.FailGroups[name], kerr.CoordinatorNotAvailable) {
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
		if s.DenyGroups {
			resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
			return resp
		}
		if err := s.FailGroups[req.(*kmsg.OffsetFetchRequest).Group]; err != nil {
			resp.ErrorCode = err.Code
			return resp
		}
		for topic, offset := range s.Groups[req.(*kmsg.OffsetFetchRequest).Group] {
			resp.Topics = append(resp.Topics, kmsg.OffsetFetchResponseTopic{
				Topic: topic, Partitions: []kmsg.OffsetFetchResponseTopicPartition{{Offset: offset, LeaderEpoch: 50}},
			})
		}
		return resp
	case *kmsg.ListOffsetsResponse:
		for _, r := range req.(*kmsg.ListOffsetsRequest).Topics {
			t := cmp.Or(s.Topics[r.Topic], &Topic{})
			offsets := map[int64]int64{-1: t.End, -2: t.Start}
			p := kmsg.ListOffsetsResponseTopicPartition{Offset: offsets[r.Partitions[0].Timestamp]}
			if t.Leaderless {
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

func (s *Source) describeGroup(name string) kmsg.DescribeGroupsResponseGroup {
	g := kmsg.DescribeGroupsResponseGroup{Group: name, ProtocolType: "consumer"}
	if s.DenyGroups {
		g.ErrorCode = kerr.GroupAuthorizationFailed.Code
	} else if topics := s.Members[name]; topics != nil {
		subscription := kmsg.ConsumerMemberMetadata{Topics: topics}
		g.Members = []kmsg.DescribeGroupsResponseGroupMember{{ProtocolMetadata: subscription.AppendTo(nil)}}
	}
	return g
}

func (s *Source) hostPort() (string, int32) {
	host, port, _ := net.SplitHostPort(s.Addr)
	number, _ := strconv.Atoi(port)
	return cmp.Or(s.AdvertisedHost, host), int32(number)
}

// Commit sets a group's offset for a topic.
func (s *Source) Commit(group, topic string, offset int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Groups == nil {
		s.Groups = map[string]map[string]int64{}
	}
	if s.Groups[group] == nil {
		s.Groups[group] = map[string]int64{}
	}
	s.Groups[group][topic] = offset
}

func (s *Source) describeTopics(req *kmsg.MetadataRequest, resp *kmsg.MetadataResponse) {
	host, port := s.hostPort()
	resp.ClusterID, resp.Brokers = new(s.ClusterID), []kmsg.MetadataResponseBroker{{Host: host, Port: port}}
	if s.DeadBroker {
		resp.Brokers = append(resp.Brokers, kmsg.MetadataResponseBroker{NodeID: 1, Host: host, Port: 1})
	}
	if req.Topics == nil {
		for name, t := range s.Topics {
			if !t.Hidden {
				req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
			}
		}
	}
	for _, r := range req.Topics {
		out := kmsg.MetadataResponseTopic{Topic: r.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code}
		if t := s.Topics[*r.Topic]; t != nil && t.Hidden {
			out.ErrorCode = kerr.TopicAuthorizationFailed.Code
		} else if t != nil {
			out.ErrorCode, out.TopicID, out.Partitions = 0, t.ID, []kmsg.MetadataResponseTopicPartition{{LeaderEpoch: t.Epoch}}
			if t.Leaderless {
				out.Partitions[0].Leader, out.Partitions[0].ErrorCode = -1, kerr.LeaderNotAvailable.Code
			}
		}
		resp.Topics = append(resp.Topics, out)
	}
}

func (s *Source) fetch(req *kmsg.FetchRequest) (_ *kmsg.FetchResponse, ready bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	resp, total := req.ResponseKind().(*kmsg.FetchResponse), 0
	seen := map[*Topic]bool{}
	for _, r := range req.Topics {
		t, want, p := s.Topics[r.Topic], r.Partitions[0], kmsg.NewFetchResponseTopicPartition()
		for _, candidate := range s.Topics {
			if candidate.ID == r.TopicID {
				t = candidate
			}
		}
		s.RepeatedPartition, seen[t] = s.RepeatedPartition || t != nil && seen[t], true
		switch {
		case t == nil:
			p.ErrorCode = kerr.UnknownTopicID.Code
		case t.Unreadable:
			p.ErrorCode = kerr.TopicAuthorizationFailed.Code
		case want.CurrentLeaderEpoch != t.Epoch:
			p.ErrorCode = kerr.FencedLeaderEpoch.Code
		case want.FetchOffset < t.Start || want.FetchOffset > t.End:
			p.ErrorCode = kerr.OffsetOutOfRange.Code
		default:
			p.LogStartOffset, p.HighWatermark, p.LastStableOffset = t.Start, t.End, t.End
			p.RecordBatches = t.Read(want.FetchOffset, int(req.MaxBytes)-total, total == 0)
			total += len(p.RecordBatches)
		}
		ready = ready || p.ErrorCode != 0 || total > 0
		resp.Topics = append(resp.Topics,
			kmsg.FetchResponseTopic{Topic: r.Topic, TopicID: r.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{p}})
	}
	return resp, ready
}

// Read returns the records of a fetch response. It cuts the last batch short, as Kafka does.
func (t *Topic) Read(from int64, maxBytes int, firstWhole bool) (data []byte) {
	first := slices.IndexFunc(t.Batches, func(b []byte) bool {
		return int64(binary.BigEndian.Uint64(b))+int64(binary.BigEndian.Uint32(b[23:])) >= from
	})
	if first < 0 || t.Stalled {
		return nil
	}
	if firstWhole {
		maxBytes = max(maxBytes, len(t.Batches[first]))
	}
	for _, b := range t.Batches[first:] {
		if data = append(data, b...); len(data) >= maxBytes {
			return data[:max(maxBytes, 0)]
		}
	}
	return data
}

// SetCoordinatorOffline stops or starts the coordinator of the group "g".
func (s *Source) SetCoordinatorOffline(offline bool) {
	s.Edit(metadata.GroupsKafkaName, func(t *Topic) {
		t.Leaderless, s.FailGroups = offline, nil
		if offline {
			s.FailGroups = map[string]*kerr.Error{"g": kerr.CoordinatorNotAvailable}
		}
	})
}

// AppendClaiming adds a batch of one record whose header claims count records in span offsets.
func (t *Topic) AppendClaiming(codec recordbatch.Codec, count, span int32) {
	const lastOffsetDeltaPosition, countPosition = 23, 57
	t.Append(recordbatch.BuilderOptions{Codec: codec}, "x")
	b := t.Batches[len(t.Batches)-1]
	binary.BigEndian.PutUint32(b[lastOffsetDeltaPosition:], uint32(span-1))
	binary.BigEndian.PutUint32(b[countPosition:], uint32(count))
	recordbatch.UpdateCRC(b)
	t.End += int64(span) - 1
}

// Change changes the source atomically.
// Change calls change while no request is being served.
func (s *Source) Change(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
}

// DeleteTopic also drops the offsets of the topic, as Kafka does.
func (s *Source) DeleteTopic(name string) {
	s.Change(func() {
		delete(s.Topics, name)
		for _, offsets := range s.Groups {
			delete(offsets, name)
		}
	})
}

// CreateTopic adds an empty topic with a new ID.
func (s *Source) CreateTopic(name string) {
	s.Change(func() {
		s.Topics[name] = &Topic{ID: ids.NewTopicID(), Configs: map[string]string{"retention.ms": "-1"}}
	})
}
