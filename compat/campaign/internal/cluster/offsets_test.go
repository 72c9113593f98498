package cluster

import (
	"errors"
	"io"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
)

func TestCommitCheckerDetectsOffsetsGoingBack(t *testing.T) {
	for name, tt := range map[string]struct {
		commits []error
		fetches []int64
		want    string
	}{
		"latest":                  {[]error{nil, nil}, []int64{2}, ""},
		"went back":               {[]error{nil, nil}, []int64{1}, "1 after 2"},
		"forgotten":               {[]error{nil}, []int64{0}, "0 after 1"},
		"failed but applied":      {[]error{nil, kerr.NotCoordinator}, []int64{1, 2}, ""},
		"seen and then lost":      {[]error{nil, io.EOF}, []int64{2, 1}, "1 after 2"},
		"delayed request":         {[]error{io.EOF, nil}, []int64{1}, ""},
		"back to a failed commit": {[]error{kerr.NotCoordinator, nil}, []int64{1}, "1 after 2"},
	} {
		t.Run(name, func(t *testing.T) {
			c := &commitChecker{uncertain: map[int64]bool{}}
			for _, err := range tt.commits {
				c.sent++
				c.committed(err)
			}
			var err error
			for _, offset := range tt.fetches {
				err = errors.Join(err, c.fetched(offset))
			}
			expect(t, err, tt.want)
		})
	}
}
