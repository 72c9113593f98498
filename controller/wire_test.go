package controller

import (
	"errors"
	"math"
	"reflect"
	"testing"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// populate allocates every pointer, slice and map in v. Unless zero is set, it gives scalars values that plain JSON
// would lose.
func populate(v reflect.Value, zero bool) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[error]():
		v.Set(reflect.ValueOf(cluster.Conflictf(cluster.ConflictExists, "\xff")))
	case kind == reflect.Struct:
		for i := range v.NumField() {
			populate(v.Field(i), zero)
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
		v.SetString(`"é`)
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

func TestCommandsRoundTrip(t *testing.T) {
	for _, zero := range []bool{false, true} {
		for _, cmd := range forwardable {
			v := reflect.New(reflect.TypeOf(cmd)).Elem()
			populate(v, zero)
			want := cluster.Guarded{Tenant: "t", Incarnation: 3, Command: v.Interface().(cluster.Command)}
			p, err := encodeProposal(want)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := decodeProposal(p); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%T: got %+v, %v; want %+v", cmd, got, err, want)
			}
		}
		var want, got cluster.Result
		populate(reflect.ValueOf(&want).Elem(), zero)
		if err := unmarshalJSON(marshalJSON(want), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("result: got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestErrorsKeepTheirKindAndIdentity(t *testing.T) {
	for _, want := range append([]error{errNoLeader, errMemoryFull, errors.New("plain")}, sentinels...) {
		res, err := decodeResult(encodeResult(cluster.Result{Err: want}), nil)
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
	encode := func(command, fields string) []byte {
		return marshalProto(&metadatapb.Proposal{RequestId: "r", Command: command, Fields: []byte(fields)})
	}
	before := c.Image()
	for _, body := range [][]byte{
		encode("UpdateFleet", "{}"), encode("PausePlacement", `{"Until":1}`), encode("PausePlacement", "{"),
		append(encode("PausePlacement", "{}"), 15<<3, 1),
		{0xff},
		nil,
	} {
		if _, err := c.serveProposal(t.Context(), "n", body); errcode.Of(err) != errcode.InvalidRequest || c.Image() != before {
			t.Errorf("%q: %v", body, err)
		}
	}
}

func TestRequestIsNotRepeatedAfterItsReceiptIsEvicted(t *testing.T) {
	c := openController(t)
	req := request{"r", c.Image().Version()}
	attempt := func() error {
		_, err := c.proposeLocally(t.Context(), &proposal{cmd: cluster.AllocateProducerIDs{Count: 1}, request: req})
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
