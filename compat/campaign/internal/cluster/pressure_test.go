package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestPressureIsThatOfThePeriod(t *testing.T) {
	psi := func(total string) string { return "some avg10=0.00 avg60=0.00 avg300=0.00 total=" + total + "\n" }
	stat := func(user, idle string) string { return "cpu  " + user + " 0 0 " + idle + " 0 0 0 0 0 0\n" }
	for _, test := range []struct {
		file          string
		contents      []string // ten seconds apart
		early, latest string
	}{
		{"pressure/cpu", []string{psi("0"), psi("1000000"), psi("9000000")}, "CPU pressure 10 %", "CPU pressure 80 %"},
		{"stat", []string{stat("0", "0"), stat("500", "1500"), stat("2500", "1500")}, "CPU usage 25 %", "CPU usage 100 %"},
	} {
		var h pressureHistory
		expect(t, h.describe(time.Unix(0, 0), time.Unix(1, 0)), "unknown")
		root := t.TempDir()
		for i, content := range test.contents {
			path := filepath.Join(root, test.file)
			err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600))
			sample, readErr := readPressure(root, time.Unix(int64(10*i), 0))
			if err := errors.Join(err, readErr); err != nil {
				t.Fatal(err)
			}
			h.samples = append(h.samples, sample)
		}
		expect(t, h.describe(time.Unix(2, 0), time.Unix(8, 0)), test.early)
		expect(t, h.describe(time.Unix(12, 0), time.Unix(21, 0)), test.latest)
	}
}
