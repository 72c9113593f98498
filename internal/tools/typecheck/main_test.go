package main

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/felixlog/felix/internal/testutil"
)

func TestErrorsAreReportedOnlyForTheirPlatform(t *testing.T) {
	dir := t.TempDir()
	testutil.Must(t, os.CopyFS(dir, fstest.MapFS{
		"go.mod":           {Data: []byte("module example.org/m\ngo 1.26\n")},
		"a.go":             {Data: []byte("package m\nfunc A() { onUnix() }\n")},
		"unix.go":          {Data: []byte("//go:build unix\n\npackage m\nfunc onUnix() {}\n")},
		"a_darwin_test.go": {Data: []byte("package m\nvar _ = onLinux\n")},
	}))
	for _, tc := range []struct {
		platform string
		tests    bool
		want     string
	}{
		{"darwin/arm64", false, ""},
		{"darwin/arm64", true, "undefined: onLinux"},
		{"windows/amd64", false, "undefined: onUnix"},
	} {
		err := newChecker().check(dir, tc.platform, tc.tests, []string{"."})
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%+v: got %v", tc, err)
		}
	}
}
