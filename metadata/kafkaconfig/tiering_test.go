package kafkaconfig

import (
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestLocalRetentionNeverExceedsTheTotal(t *testing.T) {
	for _, c := range []struct{ local, total, want int64 }{
		{-2, 10, 10}, {-2, -1, -1}, {-2, -7, -1}, {-1, -1, -1}, {-1, 10, 10}, {5, 10, 5}, {20, 10, 10}, {0, -1, 0},
	} {
		byTime := TopicConfig{LocalRetentionMs: c.local, RetentionMs: c.total}
		bySize := TopicConfig{LocalRetentionBytes: c.local, RetentionBytes: c.total}
		ms, _ := byTime.LocalRetention()
		_, bytes := bySize.LocalRetention()
		if ms != c.want || bytes != c.want {
			t.Errorf("%+v: got %d ms and %d bytes", c, ms, bytes)
		}
	}
}

func TestLocalLimitsAreCheckedOnlyForTieredTopics(t *testing.T) {
	for _, c := range []struct {
		local, total       int64
		copyDisable, valid bool
	}{
		{-2, 10, false, true},
		{10, 10, false, true},
		{11, 10, false, false},
		{-1, 10, false, false},
		{-1, -1, false, true},
		{5, -1, false, true},
		{-2, 10, true, true},
		{10, 10, true, true},
		{5, 10, true, false},
		{5, -1, true, false},
		{-1, -1, true, true},
	} {
		for _, config := range []TopicConfig{
			{LocalRetentionMs: c.local, RetentionMs: c.total, LocalRetentionBytes: sameAsTotal},
			{LocalRetentionBytes: c.local, RetentionBytes: c.total, LocalRetentionMs: sameAsTotal},
		} {
			config.RemoteCopyDisable = c.copyDisable
			if err := config.CheckTiering(false); err != nil {
				t.Errorf("%+v without tiering: %v", c, err)
			}
			config.RemoteStorage = true
			if err := config.CheckTiering(false); (err == nil) != c.valid ||
				err != nil && errcode.Of(err) != errcode.InvalidConfig {
				t.Errorf("%+v: %v", c, err)
			}
		}
	}
}
