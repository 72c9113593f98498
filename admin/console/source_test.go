package console

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/client"
)

func TestOversizedRecordsAreListedWithTheReason(t *testing.T) {
	var rows []row
	for rec := range recordsOf(0, client.Page{Records: []client.StoredRecord{{Offset: 1}}, TooLarge: []int64{0, 2}}) {
		if rec.offset != int64(len(rows)) {
			t.Errorf("got offset %d, want %d", rec.offset, len(rows))
		}
		rows = append(rows, rowLayout{}.newRow(rec))
	}
	if html, err := execute("stream", "rows", rows); err != nil || strings.Count(html, "<p>This record is too large") != 2 {
		t.Errorf("got %s, %v", html, err)
	}
}
