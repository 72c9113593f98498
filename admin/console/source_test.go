package console

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
)

func TestOversizedRecordsAreListedWithTheReason(t *testing.T) {
	var rows []row
	for rec := range recordsOf(0, client.Page{Records: []client.StoredRecord{{Offset: 1}}, TooLarge: []int64{0, 2}}) {
		if rec.offset != int64(len(rows)) {
			t.Errorf("got offset %d, want %d", rec.offset, len(rows))
		}
		rows = append(rows, rowLayout{}.newRow(rec))
	}
	if html, err := execute("stream/*", "rows", rows); err != nil || strings.Count(html, "<p>This record is too large") != 2 {
		t.Errorf("got %s, %v", html, err)
	}
}

// A search calls only read once it has started.
func TestNativeSourceAppliesALaterDenialOfTheBrowsersAddress(t *testing.T) {
	rule, err := auth.ParseRule("deny kafka.read from 192.0.2.1", "kafka-topic:t/orders")
	testutil.Must(t, err)
	id := &auth.Identity{Tenant: "t", Grants: auth.NewGrants("t", nil).WithACLs(auth.NewACLs("t", []auth.Rule{rule}))}
	source := &nativeSource{
		request: &request{identity: id.From(netip.MustParseAddr("192.0.2.1"))},
		stream:  apitypes.Stream{Namespace: "default", Stream: "orders"},
	}
	if _, _, err := source.read(t.Context(), &shardState{}, 0, 1, nil); !errors.Is(err, errDeniedByACL) {
		t.Errorf("got %v, want %v", err, errDeniedByACL)
	}
}
