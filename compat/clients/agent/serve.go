package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"
)

// DefaultTimeout applies when Request.TimeoutMS is 0.
const DefaultTimeout = 60 * time.Second

// DrainTimeout is how long a stopped load waits for in-flight records to be acknowledged.
const DrainTimeout = 60 * time.Second

// Library adapts a Kafka client library to the agent protocol. Each call creates and closes its own client, so tests
// share no connections or producer IDs. Methods return when their context is done.
type Library interface {
	// Version returns the library's name and version, such as "librdkafka 1.9.2".
	Version() string
	// Metadata lists the brokers and either all topics or only req.Topic.
	Metadata(ctx context.Context, req Request) (*Metadata, error)
	// Create creates req.Topic.
	Create(ctx context.Context, req Request) error
	// Produce writes req.Records in order and returns the offset of each.
	Produce(ctx context.Context, req Request) ([]int64, error)
	// Consume reads each partition in req.Assign from req.From to its end, in offset order.
	Consume(ctx context.Context, req Request) ([]Record, error)
	// Offsets returns the first offset at or after each timestamp in req.Times.
	Offsets(ctx context.Context, req Request) ([]int64, error)
	// Watermarks returns the start and end offsets of req.Partition.
	Watermarks(ctx context.Context, req Request) (first, next int64, err error)
	// Tail seeks to the end of each partition in req.Assign, emits Ready, and then emits new records until ctx is
	// done.
	Tail(ctx context.Context, req Request, emit func(Event)) error
	// Load produces until ctx is done, waits for pending acks and returns the next sequence number of each partition.
	Load(ctx context.Context, req Request, emit func(Event)) ([]int64, error)
}

// GroupLibrary is implemented by a Library that supports consumer groups and admin operations.
type GroupLibrary interface {
	// Member joins req.Group, subscribes to req.Topic and emits records and assignment changes through an
	// AssignmentTracker. It leaves the group when ctx is done.
	Member(ctx context.Context, req Request, emit func(Event)) error
	// Admin runs an admin operation or returns ErrUnsupported.
	Admin(ctx context.Context, req Request) (Response, error)
}

// TransactionLibrary is implemented by a Library that supports OpTransact.
type TransactionLibrary interface {
	Transact(req Request) error
}

// FollowLibrary is implemented by a Library that supports OpFollow.
type FollowLibrary interface {
	Follow(ctx context.Context, req Request, emit func(Event)) error
}

// ErrUnsupported is returned for an operation that the library does not provide.
var ErrUnsupported = errors.New("operation not supported by the library")

// CodedError attaches a Kafka error code to an error.
type CodedError struct {
	Code int
	Err  error
}

// Error returns the message of the wrapped error.
func (e *CodedError) Error() string { return e.Err.Error() }

// Unwrap returns the wrapped error.
func (e *CodedError) Unwrap() error { return e.Err }

// Serve reads requests from r and writes responses to w until EOF. OpStop fails unless a streaming operation is
// running.
func Serve(r io.Reader, w io.Writer, lib Library) error {
	var (
		mu       sync.Mutex // guards enc: events come from the running operation, responses from this loop
		enc      = json.NewEncoder(w)
		requests = json.NewDecoder(r)
		running  func() // cancels the running tail, load or member
		wg       sync.WaitGroup
	)
	write := func(v any) {
		mu.Lock()
		defer mu.Unlock()
		// A write fails only if the driver has exited, and then the next read ends the loop.
		_ = enc.Encode(v)
	}
	for {
		var req Request
		if err := requests.Decode(&req); err != nil {
			if running != nil {
				running()
			}
			wg.Wait()
			if errors.Is(err, io.EOF) {
				return nil
			}
			return fmt.Errorf("read request: %w", err)
		}
		switch req.Op {
		case OpTail, OpFollow, OpLoad, OpMember:
			ctx, cancel := context.WithCancel(context.Background())
			running = cancel
			wg.Go(func() { write(stream(ctx, lib, req, func(e Event) { write(e) })) })
		case OpStop:
			if running == nil {
				write(respond(Response{}, errors.New("stop: nothing is running")))
				continue
			}
			running()
			wg.Wait()
			running = nil
		default:
			write(handle(lib, req))
		}
	}
}

// stream runs a tail, follow, load or member operation until ctx is done.
func stream(ctx context.Context, lib Library, req Request, emit func(Event)) Response {
	switch req.Op {
	case OpTail:
		return respond(Response{}, lib.Tail(ctx, req, emit))
	case OpFollow:
		follower, ok := lib.(FollowLibrary)
		if !ok {
			return respond(Response{}, ErrUnsupported)
		}
		return respond(Response{}, follower.Follow(ctx, req, emit))
	case OpMember:
		groups, ok := lib.(GroupLibrary)
		if !ok || req.Group == nil {
			return respond(Response{}, ErrUnsupported)
		}
		return respond(Response{}, groups.Member(ctx, req, emit))
	}
	next, err := lib.Load(ctx, req, emit)
	return respond(Response{Next: next}, err)
}

// handle runs a non-streaming operation with the request's timeout.
func handle(lib Library, req Request) Response {
	limit := DefaultTimeout
	if req.TimeoutMS > 0 {
		limit = time.Duration(req.TimeoutMS) * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	var (
		res Response
		err error
	)
	switch req.Op {
	case OpVersion:
		res.Version = lib.Version()
	case OpMetadata:
		res.Metadata, err = lib.Metadata(ctx, req)
	case OpCreate:
		err = lib.Create(ctx, req)
	case OpProduce:
		res.Offsets, err = lib.Produce(ctx, req)
	case OpTransact:
		err = ErrUnsupported
		if lib, ok := lib.(TransactionLibrary); ok {
			err = lib.Transact(req)
		}
	case OpConsume:
		res.Records, err = lib.Consume(ctx, req)
	case OpOffsets:
		res.Offsets, err = lib.Offsets(ctx, req)
	case OpWatermarks:
		var first, next int64
		first, next, err = lib.Watermarks(ctx, req)
		res.Offsets = []int64{first, next}
	case OpDelete, OpAlter, OpConfigs, OpGroups, OpDescribe, OpDeleteGroup, OpReset, OpCommitted:
		groups, ok := lib.(GroupLibrary)
		if !ok {
			return respond(res, ErrUnsupported)
		}
		if req.Group == nil {
			req.Group = &Group{}
		}
		res, err = groups.Admin(ctx, req)
	default:
		err = fmt.Errorf("unknown operation %q", req.Op)
	}
	return respond(res, err)
}

// respond marks res as the final response of an operation and fills in its error fields from err.
func respond(res Response, err error) Response {
	res.Done = true
	if err == nil {
		return res
	}
	res.Error = err.Error()
	res.Unsupported = errors.Is(err, ErrUnsupported)
	var coded *CodedError
	if errors.As(err, &coded) {
		res.Code = coded.Code
	}
	return res
}

// LoadValue returns the record value "name/partition/sequence/", padded to size bytes.
func LoadValue(name string, partition int32, sequence int64, size int) []byte {
	b := make([]byte, 0, size)
	b = append(b, name...)
	b = append(b, '/')
	b = strconv.AppendInt(b, int64(partition), 10)
	b = append(b, '/')
	b = strconv.AppendInt(b, sequence, 10)
	b = append(b, '/')
	for len(b) < size {
		b = append(b, byte('a'+len(b)%26))
	}
	return b
}

// ParseLoadValue parses a value created by LoadValue. ok is false for any other value.
func ParseLoadValue(value []byte) (name string, partition int32, sequence int64, ok bool) {
	parts := strings.SplitN(string(value), "/", 4)
	if len(parts) != 4 {
		return "", 0, 0, false
	}
	p, err := strconv.ParseInt(parts[1], 10, 32)
	if err != nil {
		return "", 0, 0, false
	}
	s, err := strconv.ParseInt(parts[2], 10, 64)
	if err != nil {
		return "", 0, 0, false
	}
	return parts[0], int32(p), s, true
}
