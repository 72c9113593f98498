package wire

import (
	"encoding/binary"
	"slices"
)

// Limits of a CacheCall.
const (
	MaxCacheKeyBytes = 4096
	MaxCacheSteps    = 256
	// MaxTransactionBytes limits the keys and values that a transaction writes, and also the values that it returns.
	MaxTransactionBytes = 1 << 20
)

// CacheOp is the operation of a CacheStep. See docs/reference/native-protocol.md.
type CacheOp uint8

// The operations, with the fields of CacheStep that they use besides Key.
const (
	OpGet             CacheOp = iota
	OpPut                     // Value, TTLMillis
	OpPutIfAbsent             // Value, TTLMillis
	OpPutIfVersion            // Value, TTLMillis, Version
	OpDelete                  // returns the value, except in a transaction
	OpDeleteIfVersion         // Version
	OpCounterGet
	OpCounterAdd     // Delta, and TTLMillis if it creates the counter
	OpCounterAddUpTo // like OpCounterAdd, on the condition that the sum is at most Limit
	OpCounterDelete
	OpCounterExpire // TTLMillis
	OpExpire        // TTLMillis
	OpStat          // OpGet without the value
	OpCheckAbsent
	OpCheckVersion // Version
	OpTransaction  // CacheCall.Steps
	OpScan         // Key is a prefix; Limit, CacheCall.Shard and CacheCall.Start
	OpCounterScan  // like OpScan
)

// CacheStep is an operation and its arguments.
type CacheStep struct {
	Op           CacheOp
	Key          string
	Value        []byte
	TTLMillis    uint64 // 0 means no expiry
	Version      uint64
	Delta, Limit int64
}

// CacheCall is a binary cache request, which requires FeatureCacheFrames. The response is CacheResult or Error.
type CacheCall struct {
	Namespace, Cache string
	CacheStep
	Steps []CacheStep
	Shard uint32
	Start string // the first key of the page
}

// CacheOutcome describes a key after an operation.
type CacheOutcome struct {
	Applied   bool // the operation changed the key, or the conditions of a transaction held
	Exists    bool
	Version   uint64
	TTLMillis uint64 // the time left, or 0 if the key does not expire
	Counter   int64
	Value     []byte // nil if none is returned
}

// CacheResult is the response to CacheCall. It has no JSON form, so it must be encoded with AppendReply.
type CacheResult struct {
	CacheOutcome
	Steps      []CacheOutcome // of a transaction that was applied
	FailedStep uint32         // of a transaction that was not
	Keys       []string       // a page of a scan, which may be empty
	Next       string         // the Start of the next page, or empty after the last one
}

func (*CacheResult) wireType() string { return "cache_result" }

func (*CacheResult) codeFields(*coder) {}

// Sizes without keys and values.
const (
	cacheStepBytes    = 1 + 2 + 4 + 4*8
	cacheOutcomeBytes = 1 + 3*8 + 4
)

// The bits of an outcome's first byte.
const (
	outcomeApplied = 1 << iota
	outcomeExists
	outcomeHasValue
)

// Append appends c as a complete frame. Each of its strings must be UTF-8 of at most MaxCacheKeyBytes.
func (c *CacheCall) Append(dst []byte) []byte {
	start := len(dst)
	dst = slices.Grow(dst, maxReplyOverhead+len(c.Namespace)+len(c.Cache)+cacheStepBytes+len(c.Key)+len(c.Value))
	dst = append(BeginFrame(dst, FlagRecords), requestCacheCall)
	dst = c.appendStep(appendText16(appendText16(dst, c.Namespace), c.Cache))
	if c.Op == OpTransaction {
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(c.Steps)))
		for i := range c.Steps {
			dst = c.Steps[i].appendStep(dst)
		}
	}
	if c.Op == OpScan || c.Op == OpCounterScan {
		dst = appendText16(binary.BigEndian.AppendUint32(dst, c.Shard), c.Start)
	}
	EndFrame(dst[start:])
	return dst
}

func (s *CacheStep) appendStep(dst []byte) []byte {
	dst = AppendPayload(appendText16(append(dst, byte(s.Op)), s.Key), s.Value)
	return appendUint64s(dst, s.TTLMillis, s.Version, uint64(s.Delta), uint64(s.Limit))
}

// Parse replaces c by the request in a payload with LayoutMessage. The values alias b. Parsing a series of calls into
// one CacheCall saves allocating the names again. Errors are DecodeErrors with the action Continue.
func (c *CacheCall) Parse(b []byte) error {
	r := reader{b: b}
	if r.u8() != requestCacheCall {
		r.fail(FaultValue)
	}
	*c = CacheCall{Namespace: r.textLike(c.Namespace), Cache: r.textLike(c.Cache), CacheStep: r.cacheStep()}
	if c.Op == OpTransaction {
		c.Steps = make([]CacheStep, r.countUpTo(MaxCacheSteps, cacheStepBytes))
		for i := range c.Steps {
			c.Steps[i] = r.cacheStep()
		}
	}
	if c.Op == OpScan || c.Op == OpCounterScan {
		c.Shard, c.Start = r.u32(), string(r.text16())
	}
	if len(r.b) > 0 {
		r.fail(FaultTrailing)
	}
	if r.fault != FaultNone {
		return &DecodeError{Fault: r.fault, Action: Continue}
	}
	return nil
}

// textLike is like text16, but returns known if that is equal.
func (r *reader) textLike(known string) string {
	if b := r.bytes16(); string(b) != known {
		return string(r.checkUTF8(b))
	}
	return known
}

func (r *reader) countUpTo(limit, minBytes int) int {
	n := r.count(minBytes)
	if n > limit {
		r.fail(FaultTooMany)
		return 0
	}
	return n
}

func (r *reader) cacheStep() CacheStep {
	return CacheStep{
		Op: CacheOp(r.u8()), Key: string(r.text16()), Value: r.next(r.count(1)),
		TTLMillis: r.u64(), Version: r.u64(), Delta: int64(r.u64()), Limit: int64(r.u64()),
	}
}

// Append appends m as a complete frame.
func (m *CacheResult) Append(dst []byte) []byte {
	start := len(dst)
	dst = m.appendOutcome(append(BeginFrame(dst, FlagRecords), replyCacheResult))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.Steps)))
	for i := range m.Steps {
		dst = m.Steps[i].appendOutcome(dst)
	}
	dst = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(dst, m.FailedStep), uint32(len(m.Keys)))
	for _, key := range m.Keys {
		dst = appendText16(dst, key)
	}
	dst = appendText16(dst, m.Next)
	EndFrame(dst[start:])
	return dst
}

func (o *CacheOutcome) appendOutcome(dst []byte) []byte {
	var bits byte
	if o.Applied {
		bits |= outcomeApplied
	}
	if o.Exists {
		bits |= outcomeExists
	}
	if o.Value != nil {
		bits |= outcomeHasValue
	}
	return AppendPayload(appendUint64s(append(dst, bits), o.Version, o.TTLMillis, uint64(o.Counter)), o.Value)
}

func (r *reader) cacheResult() *CacheResult {
	m := &CacheResult{CacheOutcome: r.cacheOutcome()}
	for range r.countUpTo(MaxCacheSteps, cacheOutcomeBytes) {
		m.Steps = append(m.Steps, r.cacheOutcome())
	}
	m.FailedStep = r.u32()
	for range r.countUpTo(1<<16, 2) {
		m.Keys = append(m.Keys, string(r.text16()))
	}
	m.Next = string(r.text16())
	return m
}

func (r *reader) cacheOutcome() CacheOutcome {
	bits := r.u8()
	o := CacheOutcome{
		Applied: bits&outcomeApplied != 0, Exists: bits&outcomeExists != 0,
		Version: r.u64(), TTLMillis: r.u64(), Counter: int64(r.u64()),
	}
	switch value := r.next(r.count(1)); {
	case bits >= outcomeHasValue<<1, bits&outcomeHasValue == 0 && len(value) > 0:
		r.fail(FaultValue)
	case bits&outcomeHasValue != 0:
		o.Value = value
	}
	return o
}
