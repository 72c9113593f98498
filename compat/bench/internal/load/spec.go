// Package load generates the client load of a benchmark trial in a separate process. It reads a Spec as JSON, prints
// "begin" when measurement starts, and finally prints a Result as JSON. It samples the server's CPU time itself, so
// that setup and warm-up are excluded.
package load

import (
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/disk"
	"github.com/felixlog/felix/compat/bench/internal/hist"
)

// Kinds of load.
const (
	Produce   = "produce"   // produce asynchronously at maximum rate
	Consume   = "consume"   // consume from offset 0 at maximum rate
	Sync      = "sync"      // produce and wait for each acknowledgement
	Latency   = "latency"   // measure end-to-end latency at a fixed rate
	Sustain   = "sustain"   // produce and consume at a fixed rate, sampling memory
	Cold      = "cold"      // consume uncached data while another client produces
	Rebalance = "rebalance" // time a new group until its assignment is balanced
	Commit    = "commit"    // commit offsets for many groups at a fixed rate
	Transact  = "transact"  // run consecutive transactions beside a consumer
	// The remaining kinds use Spec.PubSub.
	Deliver = "deliver" // measure publish-to-subscriber latency at a fixed rate
	Fanout  = "fanout"  // publish batches as fast as the slowest subscriber reads
	Ingest  = "ingest"  // publish batches at maximum rate without subscribers
	Singles = "singles" // publish single acknowledged records, pipelined
	Idle    = "idle"    // open idle connections, streams and subscriptions
)

// Spec describes a load. Kind determines which fields apply. Zero values generally select the client's defaults.
type Spec struct {
	Kind   string `json:"kind"`
	Client string `json:"client"` // "franz", "raw" or "pubsub"
	Broker string `json:"broker"`
	// CAFile makes the raw clients connect with TLS, and User makes them authenticate with SASL/PLAIN.
	CAFile   string `json:"ca_file,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	// ServerPID identifies the process whose CPU time is measured.
	ServerPID int `json:"server_pid"`
	// PeerPIDs identifies the other nodes of a cluster. Their CPU time counts as the server's.
	PeerPIDs []int `json:"peer_pids,omitempty"`
	// Unreachable is the address of a paused node, to which producers must not connect.
	Unreachable string `json:"unreachable,omitempty"`
	// Metrics is the server's pprof address, if it has one.
	Metrics string `json:"metrics,omitempty"`
	Topic   string `json:"topic"`
	// Topics is the number of topics for a Produce load. See TopicNames.
	Topics int `json:"topics,omitempty"`
	// Partitions of each topic.
	Partitions  int  `json:"partitions"`
	RecordBytes int  `json:"record_bytes"`
	Acks        int  `json:"acks"` // 0, 1, -1
	Idempotent  bool `json:"idempotent"`
	LingerMS    int  `json:"linger_ms"`
	BatchBytes  int  `json:"batch_bytes"`
	InFlight    int  `json:"in_flight"` // requests per connection; for Sync, workers per producer
	Producers   int  `json:"producers"` // client objects; default 1
	Consumers   int  `json:"consumers"` // client objects; default 1
	// Spread selects the partitioner: "" is the client's default, "own" sends producer i to partition i, "turn" is
	// round-robin by batch, and "each" is round-robin by record.
	Spread string `json:"spread"`
	// WarmBytes and Bytes limit the record bytes of the warm-up and the measurement.
	WarmBytes int64 `json:"warm_bytes"`
	Bytes     int64 `json:"bytes"`
	// WarmSeconds and Seconds limit the same phases by time. Zero means no limit.
	WarmSeconds float64 `json:"warm_seconds"`
	Seconds     float64 `json:"seconds"`
	// PassBytes is the size of the topic. A franz-go consumer restarts at offset 0 after reading that much.
	PassBytes int64   `json:"pass_bytes"`
	Rate      float64 `json:"rate"` // total records per second
	// The Cold load evicts Files from the page cache and produces to SideTopic.
	Files     []disk.File `json:"files,omitempty"`
	SideTopic string      `json:"side_topic"`
	// Members is the group size for Rebalance. Groups is the number of groups for Commit.
	Members int `json:"members,omitempty"`
	Groups  int `json:"groups,omitempty"`
	// Balancer is the assignor for Rebalance: "range" or "cooperative-sticky".
	Balancer    string `json:"balancer,omitempty"`
	HeartbeatMS int    `json:"heartbeat_ms,omitempty"`
	// TransactionRecords is the size of a transaction. If AbortEvery is set, one in that many is aborted.
	TransactionRecords int `json:"transaction_records,omitempty"`
	AbortEvery         int `json:"abort_every,omitempty"`
	// ReadCommitted selects the isolation level of franz-go consumers.
	ReadCommitted bool `json:"read_committed,omitempty"`
	// Rack is the zone of franz-go consumers.
	Rack string `json:"rack,omitempty"`
	// Env is added to the client's environment.
	Env []string `json:"-"`
	// PubSub configures native protocol and NATS clients.
	PubSub *PubSubSpec `json:"pubsub,omitempty"`
}

// TopicNames returns Topic, or numbered names derived from it if Topics is above 1.
func (s *Spec) TopicNames() []string {
	if s.Topics <= 1 {
		return []string{s.Topic}
	}
	names := make([]string, s.Topics)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%03d", s.Topic, i)
	}
	return names
}

// Quantiles are latencies in milliseconds.
type Quantiles struct {
	P50   float64 `json:"p50_ms"`
	P99   float64 `json:"p99_ms"`
	P999  float64 `json:"p999_ms"`
	Max   float64 `json:"max_ms"`
	Count int64   `json:"count"`
}

// QuantilesOf reads the quantiles of h.
func QuantilesOf(h *hist.Hist) Quantiles {
	ms := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	return Quantiles{ms(h.Quantile(0.5)), ms(h.Quantile(0.99)), ms(h.Quantile(0.999)), ms(h.Max()), h.Count()}
}

// Result holds the measurements of a load. It excludes the warm-up unless noted.
type Result struct {
	Records int64 `json:"records"`
	Bytes   int64 `json:"bytes"` // uncompressed value bytes; for Deliver and Fanout, bytes received
	// Deliveries is the total number of records received by all subscribers.
	Deliveries int64   `json:"deliveries,omitempty"`
	WireBytes  int64   `json:"wire_bytes"` // client network bytes, or 0 if unavailable
	Seconds    float64 `json:"seconds"`
	ServerCPU  float64 `json:"server_cpu_s"`
	ClientCPU  float64 `json:"client_cpu_s"`
	// OtherCPU is the CPU time of all other processes plus steal time, in seconds. It indicates noise.
	OtherCPU float64 `json:"other_cpu_s"`
	// AllRecords counts acknowledged records including the warm-up, for comparison with the log end offsets.
	AllRecords int64      `json:"all_records"`
	Ack        *Quantiles `json:"ack,omitempty"`  // from the intended send time to the acknowledgement
	EndToEnd   *Quantiles `json:"end,omitempty"`  // from the intended send time to the consumer
	Base       *Quantiles `json:"base,omitempty"` // for Cold: Ack before the consumer starts
	// BySize holds the latencies of Deliver by record size.
	BySize map[int]Quantiles `json:"by_size,omitempty"`
	// FileReadRate is the rate at which Cold read the evicted files directly, in bytes per second.
	FileReadRate float64 `json:"file_read_rate,omitempty"`
	// Resident is the fraction of the evicted files that stayed in the page cache.
	Resident float64 `json:"resident,omitempty"`
	// RSS holds the server's resident bytes, sampled once per second.
	RSS []int64 `json:"rss,omitempty"`
	// RoundMS and Generations hold the duration and final generation of each Rebalance round.
	RoundMS     []float64 `json:"round_ms,omitempty"`
	Generations []int32   `json:"generations,omitempty"`
	// Memory holds one sample per step of the Idle load.
	Memory []MemorySample `json:"memory,omitempty"`
}
