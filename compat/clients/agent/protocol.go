package agent

// Values of Request.Op.
const (
	OpVersion    = "version"    // return the library's name and version
	OpMetadata   = "metadata"   // list brokers and topics (only Topic, if set)
	OpCreate     = "create"     // create Topic with Partitions and Config; franz-go uses the default replication factor
	OpProduce    = "produce"    // produce Records to their given partitions and wait for the acks
	OpConsume    = "consume"    // consume the partitions in Assign from offset From to the end
	OpOffsets    = "offsets"    // look up the offset in Partition for each timestamp in Times
	OpWatermarks = "watermarks" // return the start and end offsets of Partition
	OpTail       = "tail"       // emit each new record of the partitions in Assign until OpStop
	OpLoad       = "load"       // produce continuously and emit the acks until OpStop
	OpMember     = "member"     // join Group and emit records and assignment changes; OpStop leaves it
	OpStop       = "stop"       // stop the running tail, follow, load or member, which responds
)

// Admin values of Request.Op. If the library lacks an operation, the agent sets Response.Unsupported.
const (
	OpDelete      = "delete"       // delete Topic
	OpAlter       = "alter"        // set Topic's Config
	OpConfigs     = "configs"      // return Topic's configs in Values
	OpGroups      = "groups"       // list all groups in Groups
	OpDescribe    = "describe"     // return Group.ID and its members in Groups
	OpDeleteGroup = "delete-group" // delete Group.ID
	OpReset       = "reset"        // commit offset From for each partition in Assign; the group must be empty
	OpCommitted   = "committed"    // return the committed offset of each partition in Assign, or -1
)

// OpFollow is like OpTail, but starts at the beginning of each partition and emits no Ready. If Group is set, it joins
// that group instead of using Assign, and does not report its assignment. Only the kafka-go agent supports it.
const OpFollow = "follow"

// OpTransact runs three transactions with Topic as their transactional ID, and aborts the second. Transaction i, counted
// from 1, writes a record to partitions 0 and 1 and commits offset i of partition i-1 for Group.
const OpTransact = "transact"

// Values of Group.Assignor.
const (
	Range             = "range"
	CooperativeSticky = "cooperative-sticky"
)

// FromBeginning is the value of Request.From that selects the log start offset.
const FromBeginning = -2

// Header is a record header. A nil Value is Kafka's null, which differs from empty.
type Header struct {
	Key   string `json:"key"`
	Value []byte `json:"value"`
}

// Record is a produced or consumed record. A nil Key or Value is Kafka's null, which differs from empty.
type Record struct {
	Partition int32    `json:"partition"`
	Offset    int64    `json:"offset"`
	Timestamp int64    `json:"timestamp"` // Unix milliseconds; 0 lets the producer choose
	Key       []byte   `json:"key"`
	Value     []byte   `json:"value"`
	Headers   []Header `json:"headers,omitempty"`
}

// Request is a command for an agent. Op determines which fields are used. Config overrides the client's settings,
// using librdkafka or Java property names. For OpCreate and OpAlter it holds topic configs instead.
type Request struct {
	Op         string            `json:"op"`
	Bootstrap  string            `json:"bootstrap,omitempty"`
	Topic      string            `json:"topic,omitempty"`
	Partition  int32             `json:"partition,omitempty"`
	Partitions int32             `json:"partitions,omitempty"`
	Assign     []int32           `json:"assign,omitempty"`
	From       int64             `json:"from,omitempty"`
	Times      []int64           `json:"times,omitempty"`
	Codec      string            `json:"codec,omitempty"`
	Records    []Record          `json:"records,omitempty"`
	Config     map[string]string `json:"config,omitempty"`
	Load       *Load             `json:"load,omitempty"`
	Group      *Group            `json:"group,omitempty"`
	Repeat     int               `json:"repeat,omitempty"`     // further rounds of OpTransact; confluent-kafka only
	TimeoutMS  int64             `json:"timeout_ms,omitempty"` // for the whole operation; 0 means 60 s
	// LibraryDefaults makes the Java and librdkafka agents set nothing but Bootstrap and Config.
	LibraryDefaults bool `json:"library_defaults,omitempty"`
}

// Load describes a continuous produce workload. Each value is "name/partition/sequence/" plus padding, so that a
// consumer can detect lost, duplicated and reordered records.
type Load struct {
	Name        string  `json:"name"`
	Rate        int     `json:"rate"`         // records per second across all partitions; 0 means unlimited
	Size        int     `json:"size"`         // bytes per value
	MaxInFlight int     `json:"max_inflight"` // maximum number of unacknowledged records
	First       []int64 `json:"first"`        // first sequence number, one entry per partition
	// Burst sends to all partitions at once instead of evenly over time, which needs fewer requests. Only the Java and
	// librdkafka agents support it.
	Burst bool `json:"burst,omitempty"`
	// Transactional writes one record to each partition per transaction, and emits the acks after the commit. Config
	// must have a transactional.id. Any error ends the load. Only the Java and librdkafka agents support it.
	Transactional bool `json:"transactional,omitempty"`
}

// Group identifies a consumer group and configures a member. A member starts at the committed offset, or at the
// beginning of the partition if there is none.
type Group struct {
	ID       string `json:"id"`
	Instance string `json:"instance,omitempty"` // group.instance.id, for static membership
	Assignor string `json:"assignor,omitempty"` // empty selects the library's default
	// ConsumerProtocol selects the KIP-848 protocol, which excludes Assignor and SessionMS.
	ConsumerProtocol bool `json:"consumer_protocol,omitempty"`
	// Share joins a share group (KIP-932), and accepts every record. Only the Java agent supports it.
	Share bool `json:"share,omitempty"`
	// Commit makes the member commit emitted records after each poll and before a revocation. Otherwise the library's
	// auto-commit applies, which usually runs every few seconds and on close.
	Commit bool `json:"commit,omitempty"`
	// SessionMS is the session timeout. The heartbeat interval is a tenth of it. 0 selects the library's defaults.
	SessionMS int `json:"session_ms,omitempty"`
}

// GroupInfo describes a consumer group as reported by an admin client.
type GroupInfo struct {
	ID      string   `json:"id"`
	State   string   `json:"state,omitempty"`   // spelling depends on the library
	Members []string `json:"members,omitempty"` // client ids
}

// Metadata is the cluster metadata reported by a client.
type Metadata struct {
	Brokers []Broker `json:"brokers"`
	Topics  []Topic  `json:"topics"`
}

// Broker is a broker's ID and advertised address.
type Broker struct {
	ID   int32  `json:"id"`
	Host string `json:"host"`
	Port int    `json:"port"`
}

// Topic is a topic's metadata. Error is empty if the topic is available.
type Topic struct {
	Name       string      `json:"name"`
	Error      string      `json:"error,omitempty"`
	Partitions []Partition `json:"partitions"`
}

// Partition lists a partition's leader and replicas.
type Partition struct {
	ID       int32   `json:"id"`
	Leader   int32   `json:"leader"`
	Replicas []int32 `json:"replicas"`
	ISR      []int32 `json:"isr"`
}

// Response is the result of an operation. Error is empty on success. Code is the Kafka error code, if known.
type Response struct {
	Done     bool               `json:"done"` // always true; distinguishes a Response from an Event
	Error    string             `json:"error,omitempty"`
	Code     int                `json:"code,omitempty"`
	Version  string             `json:"version,omitempty"`
	Metadata *Metadata          `json:"metadata,omitempty"`
	Records  []Record           `json:"records,omitempty"`
	Offsets  []int64            `json:"offsets,omitempty"`
	Next     []int64            `json:"next,omitempty"`    // load: the next sequence of each partition
	Metrics  map[string]float64 `json:"metrics,omitempty"` // Java: selected client metrics
	Values   map[string]string  `json:"values,omitempty"`  // topic configs, or the results of "java.admin"
	Groups   []GroupInfo        `json:"groups,omitempty"`
	// Unsupported reports that the library lacks the operation. Error is also set.
	Unsupported bool `json:"unsupported,omitempty"`
}

// Event is a notification from a running tail, load or member. Apart from At and Code, exactly one field is set.
type Event struct {
	At     int64   `json:"at,omitempty"`     // member: Unix microseconds, for ordering events across members
	Owned  *Owned  `json:"owned,omitempty"`  // member: the assignment changed
	Ready  bool    `json:"ready,omitempty"`  // tail: positioned at the end
	Record *Record `json:"record,omitempty"` // tail, member: a record arrived
	Acks   []Ack   `json:"acks,omitempty"`   // load: acknowledged records, in completion order
	Failed string  `json:"failed,omitempty"` // load: a delivery failure or client error
	Code   int     `json:"code,omitempty"`   // the Kafka error code for Failed, if known
}

// Owned is a change to a group member's assignment. Both lists are empty if a rebalance changed nothing.
type Owned struct {
	Assigned []int32 `json:"assigned,omitempty"`
	Revoked  []int32 `json:"revoked,omitempty"`
}

// Ack identifies an acknowledged record. Offset is -1 if the broker returned none.
type Ack struct {
	Partition int32 `json:"p"`
	Sequence  int64 `json:"s"`
	Offset    int64 `json:"o"`
}
