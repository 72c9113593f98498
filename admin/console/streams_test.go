package console

import (
	"maps"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
)

func parseRetentionField(field, text string) (*apitypes.RetentionPatch, error) {
	p, err := parseStreamSettings(&request{http: &http.Request{Form: url.Values{field: {text}}}})
	return p.Retention, err
}

func TestRetentionFieldsAcceptTheSharedSpellings(t *testing.T) {
	testutil.SizeSpellings.Check(t, func(text string) (int64, error) {
		p, err := parseRetentionField("max_size", text)
		if err != nil {
			return 0, err
		}
		return *p.MaxSizeBytes.Value, nil
	})
	// A bare number would be seconds here, and milliseconds where retention.ms is edited.
	ages := maps.Clone(testutil.SecondsSpellings)
	delete(ages, "90")
	if _, err := parseRetentionField("max_age", "90"); !strings.Contains(messageOf(err), "has no unit") {
		t.Errorf("a bare number: got %v", err)
	}
	ages.Check(t, func(text string) (int64, error) {
		p, err := parseRetentionField("max_age", text)
		if err != nil {
			return 0, err
		}
		return *p.MaxAgeSeconds.Value, nil
	})
}

func TestStreamWithoutAKafkaTopicCannotBeUnlimited(t *testing.T) {
	for field, limit := range map[string]string{"max_age": "5s", "max_size": "5"} {
		for text, allowed := range map[string]bool{"": true, "default": true, limit: true, "unlimited": false} {
			p, err := parseRetentionField(field, text)
			if err != nil {
				t.Fatal(err)
			}
			if err := checkNativeRetention(p); (err == nil) != allowed {
				t.Errorf("%s=%s: got %v", field, text, err)
			}
		}
	}
}
