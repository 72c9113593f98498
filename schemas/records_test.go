package schemas

import (
	"encoding/json"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/schemas/format"
)

func TestRecordFormats(t *testing.T) {
	tenant, pinned := tenantID{name: "tenant", incarnation: 11}, map[kind]bool{}
	pin := func(name string, k key, want value) {
		t.Helper()
		want.User = "user"
		written, err := json.Marshal(want)
		testutil.Must(t, err)
		gotTenant, gotKey, got, err := decodeRecord(testutil.RecordFixture(t, name, k.encode(tenant), written))
		testutil.ExpectDecoded(t, []any{tenant, k, &want}, []any{gotTenant, gotKey, got}, err)
		pinned[kind(k[0])] = true
	}
	refs := []reference{{Name: "b", Subject: "first", Version: 12}, {Name: "a", Subject: "second", Version: 13}}
	for name, s := range map[string]*schema{
		"schema":            {Type: format.Avro, References: refs},
		"schema-verbatim":   {Type: format.Protobuf, Verbatim: true},
		"schema-unparsed":   {Type: format.JSON, ParseError: "error"},
		"schema-redirected": {Type: format.Avro, References: refs[:1], OriginalReferences: refs[1:]},
	} {
		s.Text = "text"
		s.setDigests("plain", "normal")
		pin(name, schemaKey(14), value{Schema: s})
	}
	pin("version", versionKey("subject", 15), value{ID: 14})
	pin("version-deleted", versionKey("subject", 15), value{ID: 14, Deleted: true})
	pin("version-archived", versionKey("subject", 1_000_000_014), value{ID: 14, Deleted: true, Archived: true})
	pin("level", settingKey(kindLevel, "subject"), value{Setting: "FULL"})
	pin("mode", settingKey(kindMode, ""), value{Setting: "IMPORT"})
	pin("normalize", settingKey(kindNormalize, "subject"), value{Setting: "true"})
	pin("last-id", lastIDKey, value{ID: 16, SkippedIn: "cluster"})

	for k := range kind(128) {
		if _, _, _, err := decodeRecord(settingKey(k, "name").encode(tenant), nil); err == nil && !pinned[k] {
			t.Errorf("kind %c has no fixture", k)
		}
	}
}

func TestLaterFormatIsNotDamage(t *testing.T) {
	for _, k := range [][]byte{{99}, key("?").encode(tenantID{})} {
		_, _, _, err := decodeRecord(k, []byte("not JSON"))
		testutil.ExpectNewerFormat(t, err)
	}
}
