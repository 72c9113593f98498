package controller

import (
	"errors"
	"math"
	"reflect"
	"testing"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// populate allocates every pointer, slice and map in v. Unless zero is set, it gives scalars extreme values.
func populate(v reflect.Value, zero bool) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[error]():
		v.Set(reflect.ValueOf(metadata.Conflictf(metadata.ConflictExists, "\xff")))
	case kind == reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).Tag.Get("rpc") != "-" {
				populate(v.Field(i), zero)
			}
		}
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		populate(v.Elem(), zero)
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fallthrough
	case kind == reflect.Array:
		populate(v.Index(0), zero)
	case kind == reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"\xfe": "\xff"}))
	case zero:
	case kind == reflect.String:
		v.SetString("\xff")
	case v.CanInt():
		v.SetInt(math.MaxInt64)
	case v.CanUint():
		v.SetUint(math.MaxUint64)
	case v.CanFloat():
		v.SetFloat(math.Inf(1))
	default:
		v.SetBool(true)
	}
}

var proposalCodec = rpc.NewCodec[*forwardedProposal]("Proposal")

func TestCommandsRoundTrip(t *testing.T) {
	for _, zero := range []bool{false, true} {
		for i := range reflect.TypeFor[forwardable]().NumField() {
			v := reflect.New(reflect.TypeFor[forwardable]().Field(i).Type.Elem()).Elem()
			populate(v, zero)
			want := metadata.Guarded{Tenant: "t", Incarnation: 3, User: "u", Operator: !zero, Command: v.Interface().(metadata.Command)}
			p, err := newForwardedProposal(request{}, want)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := proposalCodec.Decode(proposalCodec.Encode(p)); err != nil || !reflect.DeepEqual(got.command(), want) {
				t.Errorf("%v: got %+v, %v; want %+v", v.Type(), got, err, want)
			}
		}
		var want metadata.Result
		populate(reflect.ValueOf(&want).Elem(), zero)
		if got, err := resultCodec.Decode(resultCodec.Encode(want)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("result: got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestEmptyReassignmentIsNotForwardedAsACancellation(t *testing.T) {
	want := metadata.ReassignPartitions{Changes: []metadata.Reassignment{{Replicas: []ids.BrokerID{}}, {}}}
	p, _ := newForwardedProposal(request{}, want)
	if got, err := proposalCodec.Decode(proposalCodec.Encode(p)); err != nil || !reflect.DeepEqual(got.command(), want) {
		t.Errorf("got %+v, %v", got, err)
	}
}

func TestErrorsKeepTheirKindAndIdentity(t *testing.T) {
	sentinels := []error{ErrUnknownOutcome, ErrNotController, ErrDiskFull, ErrStopped, errNotAttempted}
	lookalike := errcode.Newf(errcode.InvalidRequest, "%s", ErrNotController.Error())
	for _, want := range append([]error{lookalike, errNoLeader, errcode.New(errcode.PolicyViolation, "full"), errors.New("plain")}, sentinels...) {
		res, err := decodeResult(resultCodec.Encode(metadata.Result{Err: want}), nil)
		if err != nil || res.Err.Error() != want.Error() || errcode.Of(res.Err) != errcode.Of(want) {
			t.Fatalf("%v became %v, %v", want, res.Err, err)
		}
		for _, sentinel := range sentinels {
			if errors.Is(res.Err, sentinel) != errors.Is(want, sentinel) {
				t.Errorf("%v changed its relation to %v", want, sentinel)
			}
		}
	}
}

func TestUnknownCommandsAndFieldsAreRejected(t *testing.T) {
	c := openController(t)
	if _, err := newForwardedProposal(request{}, metadata.UpdateFleet{}); errcode.Of(err) != errcode.InvalidRequest {
		t.Errorf("a command of the leader: %v", err)
	}
	pause := proposalCodec.Encode(&forwardedProposal{
		RequestID: "r", Command: forwardable{PausePlacement: &metadata.PausePlacement{Paused: true}},
	})
	before := c.Image()
	for _, body := range []string{
		"\x0a\x01r\x1a\x03\xfa\x07\x00",     // command 127
		"\x0a\x01r\x1a\x04\x12\x02\x78\x01", // field 15 of command 2
		string(pause) + "\x78\x01", "\x0a\x01r", "\xff", "",
	} {
		p, err := proposalCodec.Decode([]byte(body))
		if err == nil {
			_, err = c.serveProposal(t.Context(), "n", p)
		}
		if errcode.Of(err) != errcode.InvalidRequest || c.Image() != before {
			t.Errorf("%q: %v", body, err)
		}
	}
}

func TestRequestIsNotRepeatedAfterItsReceiptIsEvicted(t *testing.T) {
	c := openController(t)
	req := request{"r", c.Image().Version()}
	attempt := func() error {
		_, err := c.proposeLocally(t.Context(), &proposal{cmd: metadata.AllocateProducerIDs{Count: 1}, request: req})
		return err
	}
	if err := errors.Join(attempt(), attempt()); err != nil {
		t.Fatal(err)
	}
	c.receipts.add(c.Image().Version()+1, []*metadatapb.Receipt{{RequestId: "large", Result: make([]byte, maxReceiptBytes)}})
	if err := attempt(); !errors.Is(err, errReceiptsExpired) || c.Image().NextProducerID() != 1 {
		t.Errorf("%v after %d executions", err, c.Image().NextProducerID())
	}
}
