package exhaustion

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

const (
	budgetBytes     = 256 << 20
	maxRequestBytes = budgetBytes / 8 // the default for a small budget
	patience        = 2 * time.Second
	idleMetric      = "\nfelix_inflight_requests 0\n"
	// existing names a topic, a group with offsets, and a transactional ID.
	existing           = "orders"
	existingPartitions = 200
)

// Each API that the server advertises gets its own node, because some requests delete resources or fill a limit.
func TestHostileRequestsStayWithinBudget(t *testing.T) {
	versions := startTarget(t).do(&kmsg.ApiVersionsRequest{}).(*kmsg.ApiVersionsResponse)
	for _, api := range versions.ApiKeys {
		t.Run(kmsg.NameForKey(api.ApiKey), func(t *testing.T) {
			t.Parallel()
			n := startTarget(t)
			n.populate()
			for _, user := range []string{"nobody", "admin"} {
				n.attack(user, api.ApiKey, api.MaxVersion)
			}
			// Older versions name topics instead of using IDs, and have 16-bit string lengths.
			if old := max(api.MinVersion, 3); old < api.MaxVersion {
				n.attack("admin", api.ApiKey, old)
			}
			n.felixctl("topic", "ls")
			n.felixctl("group", "ls")
			n.checkConsole(n.signIn("admin"))
		})
	}
}

// attack sends the hostile variants of one request.
func (n *target) attack(user string, key, version int16) {
	long := strings.Repeat("x", 1<<15-1)
	for _, text := range []string{long, "\xff\xfe", long[1:] + "\xff"} {
		n.flood(user, fmt.Sprintf("%d-byte strings", len(text)), 1, n.encode(key, version, shape{outer: text}))
	}
	for _, array := range arrayPaths(reflect.TypeOf(kmsg.RequestForKey(key)).Elem(), "") {
		one := n.encode(key, version, shape{outer: existing, inner: existing, array: array, count: 1})
		two := n.encode(key, version, shape{outer: existing, inner: existing, array: array, count: 2})
		if len(one) == len(two) {
			continue // this version lacks the array
		}
		// The server rejects the largest requests unread, so smaller ones may cost it more.
		for _, s := range []shape{
			{outer: existing, inner: existing, count: 3_000, conns: 16},
			{outer: existing, inner: existing, count: 19_000, conns: 8},
			{outer: existing, inner: existing, count: 19_000, conns: 2, distinct: true},
			{outer: long, inner: existing, count: 19_000, conns: 1, distinct: true},
			{outer: existing, inner: long, count: 200, conns: 4, distinct: true},
			{outer: existing, inner: existing, count: 95_000, conns: 2},
		} {
			s.array = array
			if frame := n.encode(key, version, s); len(frame) <= maxRequestBytes {
				n.flood(user, fmt.Sprintf("v%d %d of %s (%.6s, %.6s, distinct %t)",
					version, s.count, array, s.outer, s.inner, s.distinct), s.conns, frame)
			}
		}
		if user == "admin" { // the size of a request is checked before permissions
			flexible := func() bool { r := kmsg.RequestForKey(key); r.SetVersion(version); return r.IsFlexible() }()
			n.flood(user, fmt.Sprintf("v%d %s up to the limit", version, array), 1, repeatToLimit(one, two, flexible))
		}
	}
}

// shape describes a request. Every array has one entry, except for the one at the given path.
type shape struct {
	array        string
	count, conns int
	distinct     bool   // the entries of the array differ in all their names and partitions
	outer, inner string // the value of strings outside and inside the array
}

// arrayPaths returns the paths of all arrays in a kmsg struct, such as ".Topics.Partitions".
func arrayPaths(t reflect.Type, prefix string) (paths []string) {
	if t.Kind() == reflect.Slice && t.Elem().Kind() != reflect.Uint8 {
		paths, t = append(paths, prefix), t.Elem()
	}
	if t.Kind() == reflect.Struct {
		for f := range t.Fields() {
			if f.IsExported() {
				paths = append(paths, arrayPaths(f.Type, prefix+"."+f.Name)...)
			}
		}
	}
	return paths
}

// validNumbers holds the values with which a request passes validation, where kmsg's default does not.
var validNumbers = map[string]int64{
	"Acks": 1, "MaxBytes": 1 << 20, "PartitionMaxBytes": 1, "SessionTimeoutMillis": 30_000, "TimeoutMillis": 5_000,
	"RebalanceTimeoutMillis": 100, "TransactionTimeoutMillis": 60_000, "Generation": -1, "NumPartitions": 1,
	"ReplicationFactor": 1, "ResourceType": 2, "ResourcePatternType": 3, "Operation": 3, "PermissionType": 3,
	"Mechanism": 1, "Iterations": 4096, "ResponsePartitionLimit": 1 << 30, "Count": existingPartitions + 1,
}

// fill sets v, which is at path. index is its position in the repeated array, or -1 outside that array.
func (n *target) fill(v reflect.Value, s *shape, path string, index int) {
	name := path[strings.LastIndexByte(path, '.')+1:]
	switch v.Kind() {
	case reflect.Struct:
		if d, ok := v.Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				n.fill(v.Field(i), s, path+"."+f.Name, index)
			}
		}
	case reflect.Slice:
		n.fillSlice(v, s, path, index)
	case reflect.Pointer:
		if v.Type().Elem().Kind() == reflect.String && (name != "TransactionID" || s.array == "") {
			v.Set(reflect.New(v.Type().Elem()))
			n.fill(v.Elem(), s, path, index)
		}
	case reflect.String:
		text := s.inner
		if index < 0 {
			text = s.outer
		} else if index > 0 {
			text = fmt.Sprintf("%.32000s%d", text, index)
		}
		if !strings.HasSuffix(name, "MemberID") || s.array == "" {
			v.SetString(text)
		}
	case reflect.Array:
		if name == "TopicID" {
			v.Set(reflect.ValueOf(n.topicID))
		}
	case reflect.Bool:
		v.SetBool(name != "ValidateOnly")
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		if valid, ok := validNumbers[name]; ok {
			v.SetInt(valid)
		} else if name == "Partition" || name == "Partitions" {
			v.SetInt(int64(max(index, 0) % existingPartitions))
		}
	default:
	}
}

func (n *target) fillSlice(v reflect.Value, s *shape, path string, index int) {
	switch {
	case v.Type().Elem().Kind() == reflect.Uint8:
		v.SetBytes(smallBatch)
	case path == s.array:
		v.Set(reflect.MakeSlice(v.Type(), s.count, s.count))
		for i := range s.count {
			if i == 0 || s.distinct {
				n.fill(v.Index(i), s, path, i)
			} else {
				v.Index(i).Set(v.Index(0))
			}
		}
	case !strings.HasPrefix(s.array, path) && slices.Contains(omittedArrays, path):
	default:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		n.fill(v.Index(0), s, path, index)
	}
}

// omittedArrays would narrow a response or make a request invalid, so they are null unless they are being repeated.
var omittedArrays = []string{
	".Resources.ConfigNames", ".Groups.Topics", ".Topics.ReplicaAssignment", ".Topics.Configs", ".Topics.Assignment",
	".StatesFilter", ".TypesFilter", ".StateFilters", ".ProducerIDFilters",
}

var smallBatch = raw.NewBatch(time.Now().UnixMilli(), raw.Values("value")...).Encode()

// encode returns the frame of a request.
func (n *target) encode(key, version int16, s shape) []byte {
	req := kmsg.RequestForKey(key)
	n.fill(reflect.ValueOf(req).Elem(), &s, "", -1)
	req.SetVersion(version)
	switch req := req.(type) { // these take either a name or an ID
	case *kmsg.MetadataRequest:
		for i := range req.Topics {
			req.Topics[i].TopicID = [16]byte{}
		}
	case *kmsg.DeleteTopicsRequest:
		for i := range req.Topics {
			req.Topics[i].TopicID = [16]byte{}
		}
	}
	frame, _ := raw.NewConn(nil).Encode(req)
	return frame
}

// repeatToLimit takes two frames in which an array has one and two equal entries, and returns the largest such frame.
func repeatToLimit(one, two []byte, flexible bool) []byte {
	one, two = one[4:], two[4:]
	at := 0 // the last byte of the array's length
	for one[at] == two[at] {
		at++
	}
	entry := one[at+1:][:len(two)-len(one)]
	count := (maxRequestBytes - len(two) - binary.MaxVarintLen32) / len(entry)
	var head []byte
	if flexible {
		head = binary.AppendUvarint(slices.Clone(one[:at]), uint64(count+1))
	} else {
		head = binary.BigEndian.AppendUint32(slices.Clone(one[:at-3]), uint32(count))
	}
	return raw.Frame(slices.Concat(head, bytes.Repeat(entry, count-1), one[at+1:]))
}

// do sends req as the administrator until the response has no error code.
func (n *target) do(req kmsg.Request) kmsg.Response {
	n.t.Helper()
	c := n.dial("admin")
	defer func() { n.must(c.Close()) }()
	for start := time.Now(); ; n.must(harness.Sleep(n.t.Context(), 20*time.Millisecond)) {
		res, err := c.Do(req)
		n.must(err)
		text := fmt.Sprintf("%+v", res)
		if strings.Count(text, "ErrorCode:") == strings.Count(text, "ErrorCode:0") {
			return res
		}
		if time.Since(start) > timeout {
			n.t.Fatalf("%s: %.500s", kmsg.NameForKey(req.Key()), text)
		}
	}
}

// populate creates the user "nobody", who has no permissions, and the resources that are named existing.
func (n *target) populate() {
	n.createUser("nobody")
	n.topicID = n.do(&kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{
		{Topic: existing, NumPartitions: existingPartitions, ReplicationFactor: 1},
	}}).(*kmsg.CreateTopicsResponse).Topics[0].TopicID
	for id := range int64(100) {
		batch := raw.NewBatch(time.Now().UnixMilli(), raw.Values("value")...).Idempotent(id, 0, 0).Encode()
		n.do(&kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{
			{Topic: existing, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
		}})
	}
	n.do(&kmsg.FindCoordinatorRequest{Version: 1, CoordinatorType: 1, CoordinatorKey: existing})
	n.do(&kmsg.InitProducerIDRequest{TransactionalID: new(existing), TransactionTimeoutMillis: 60_000})
	offsets := make([]kmsg.OffsetCommitRequestTopicPartition, existingPartitions)
	for i := range offsets {
		offsets[i].Partition, offsets[i].Metadata = int32(i), new(strings.Repeat("m", 4000))
	}
	n.do(&kmsg.OffsetCommitRequest{
		Version: 7, Group: existing, Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: existing, Partitions: offsets}},
	})
}

// flood sends frame on several connections at once. A client that gets no response in time disconnects, and the
// server must then stop handling its request.
func (n *target) flood(user, name string, conns int, frame []byte) {
	n.t.Helper()
	var wg sync.WaitGroup
	start := time.Now()
	for range conns {
		c := n.dial(user)
		wg.Go(func() {
			defer func() { _ = c.Close() }()
			var size uint32
			err := c.SetDeadline(time.Now().Add(patience))
			if _, writeErr := c.Write(frame); errors.Join(err, writeErr) == nil {
				err = binary.Read(c, binary.BigEndian, &size)
			}
			if err == nil {
				_, _ = io.CopyN(io.Discard, c, int64(size)) // the server may close the connection instead
			}
		})
	}
	wg.Wait()
	for left := time.Now(); !strings.Contains(n.metrics(), idleMetric); {
		if time.Since(left) > 10*patience {
			n.t.Fatalf("%s, %s: still running %v after the client has gone", user, name, 10*patience)
		}
		n.must(harness.Sleep(n.t.Context(), 50*time.Millisecond))
	}
	memory, err := harness.ReadMemory(n.PID())
	n.must(errors.Join(err, harness.ResetPeakRSS(n.PID())))
	n.t.Logf("%s, %s: %d MiB, %v", user, name, memory.PeakRSS>>20, time.Since(start).Round(time.Millisecond))
	if memory.PeakRSS > 2*budgetBytes || memory.PeakRSS == 0 {
		n.t.Fatalf("%s, %s: the node used %d MiB", user, name, memory.PeakRSS>>20)
	}
}
