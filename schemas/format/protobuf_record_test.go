package format

import (
	"fmt"
	"strings"
	"testing"
)

func TestRequiredFieldsOfImportedMessagesAreChecked(t *testing.T) {
	s := mustParse(t, Protobuf, proto3+`import "item.proto"; message Sale { Item item = 1; }`,
		Source{"item.proto", `syntax = "proto2"; message Item { required int32 id = 1; }`})
	if _, err := s.Encode([]byte(`{"item":{"id":1}}`), ""); err != nil {
		t.Error(err)
	}
	_, encodeErr := s.Encode([]byte(`{"item":{}}`), "")
	_, decodeErr := s.Decode([]byte("\x00\x0a\x00"))
	for _, err := range []error{encodeErr, decodeErr} {
		if !strings.Contains(fmt.Sprint(err), "required field") {
			t.Errorf("got %v", err)
		}
	}
}

func TestClosedEnumAcceptsOnlyItsNumbers(t *testing.T) {
	s := mustParse(t, Protobuf, `enum E {A=0; B=1;}
		message M {optional E e=1; repeated E list=2; map<string,E> map=3; optional M m=4;}`)
	for value, want := range map[string]string{
		`{"e":1,"list":[1],"map":{"k":1}}`: `{"e":"B","list":["B"],"map":{"k":"B"}}`,
		`{"e":2}`:                          `field "e" must be a value of the enum E, and cannot be 2`,
		`{"m":{"list":[0,2]}}`:             `field "m.list[1]" must be`,
		`{"map":{"k":2}}`:                  "cannot be 2",
		`{"@unknown":{"7":[1]}}`:           "copy the record without decoding it",
	} {
		expectStored(t, s, value, want)
	}
	expectStored(t, mustParse(t, Protobuf, message("enum E {A=0;} E e=1;")), `{"e":2}`, `{"e":2}`)
}

func TestPayloadNamesItsMessage(t *testing.T) {
	s := mustParse(t, Protobuf, `syntax="proto3"; package shop; message Paid {message Part {}} message Refunded {}`)
	for name, want := range map[string]string{"": "shop.Paid", "Paid.Part": "shop.Paid.Part", ".shop.Refunded": "shop.Refunded"} {
		payload, err := s.Encode([]byte(`{}`), name)
		if got := s.Decoder().MessageOf(payload); got != want || s.FullMessageName(name) != want {
			t.Errorf("%q: got %q, %v", name, got, err)
		}
	}
}
