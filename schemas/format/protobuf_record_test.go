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
