package backup_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/testutil"
)

func TestProgressReportsTheCurrentStepOnlyAfterAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScriptedSource(t, nil)
		var lines []string
		s.Progress = backup.NewProgress(func(line string) { lines = append(lines, line) })
		m := s.takeBackup()
		if len(lines) > 0 {
			t.Errorf("a quick backup reported %q", lines)
		}
		testutil.Must(t, s.Each(t.Context(), 1, "objects", func(ctx context.Context, _ int) error {
			s.Progress.Add(0, 3<<20)
			time.Sleep(time.Minute)
			_, err := s.Get(ctx, m.Metadata)
			return err
		}))
		if want := []string{"0 of 1 objects, 3 MiB transferred"}; !slices.Equal(lines, want) {
			t.Errorf("a slow step reported %q, want %q", lines, want)
		}
	})
}
