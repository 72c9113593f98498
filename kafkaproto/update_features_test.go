package kafkaproto

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUpdateFeatures(t *testing.T) {
	h := newBrokerHarness(t, nil)
	for version := range int16(3) {
		req := kmsg.NewPtrUpdateFeaturesRequest()
		req.Version = version
		if resp := h.roundTrip(req).(*kmsg.UpdateFeaturesResponse); resp.ErrorCode != 0 {
			t.Errorf("v%d, none: %+v", version, resp)
		}
		req.FeatureUpdates = []kmsg.UpdateFeaturesRequestFeatureUpdate{
			{Feature: "metadata.version", MaxVersionLevel: 1, UpgradeType: 1}, {Feature: "x"},
		}
		resp := h.roundTrip(req).(*kmsg.UpdateFeaturesResponse)
		got := fmt.Sprint(resp.ErrorCode)
		for _, r := range resp.Results {
			got += fmt.Sprintf(" %s:%d", r.Feature, r.ErrorCode)
		}
		if want := "95"; got != want {
			t.Errorf("v%d: got %s, want %s", version, got, want)
		}
	}
}
