package backupcmd

import (
	"strings"
	"testing"
)

func TestWindowsCannotChangeBackupsInADirectory(t *testing.T) {
	for _, c := range []struct {
		goos, location string
		rejected       bool
	}{
		{"windows", `C:\backups`, true},
		{"windows", "backups", true},
		{"windows", "file:///backups", true},
		{"windows", "s3://bucket/felix", false},
		{"linux", "/backups", false},
	} {
		err := requireWritableLocation(c.goos)(nil, []string{c.location})
		if (err != nil) != c.rejected || err != nil && !strings.Contains(err.Error(), "use S3") {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
