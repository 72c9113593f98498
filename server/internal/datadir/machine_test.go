package datadir

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestMachineHasAConstantBootID(t *testing.T) {
	if first, second := BootID(), BootID(); first == "" || first != second {
		t.Errorf("got the boot IDs %q and %q", first, second)
	}
}

func TestOriginSurvivesARenameButNotACopy(t *testing.T) {
	base := t.TempDir()
	first, renamed, copied := filepath.Join(base, "first"), filepath.Join(base, "renamed"), filepath.Join(base, "copied")
	testutil.Must(t, os.MkdirAll(filepath.Dir(identityPath(first)), 0o700))
	origin := Origin(first)
	testutil.Must(t, os.CopyFS(copied, os.DirFS(first)))
	testutil.Must(t, os.Rename(first, renamed))
	if origin == "" || Origin(renamed) != origin || Origin(copied) == origin {
		t.Errorf("got %q at first, %q after a rename and %q for a copy", origin, Origin(renamed), Origin(copied))
	}
}

func TestBootIDIsNotRecordedWithoutAnOrigin(t *testing.T) {
	var m Membership
	if m.recordMachine("boot", "origin"); m.BootID != "boot" || m.Origin != "origin" {
		t.Errorf("got %+v", m)
	}
	if m.recordMachine("boot", ""); m != (Membership{}) {
		t.Errorf("got %+v, which would let a copy count as intact", m)
	}
}
