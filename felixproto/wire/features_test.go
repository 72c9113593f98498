package wire

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestFeatures(t *testing.T) {
	for _, tc := range []struct {
		name      string
		f         Features
		low, high uint32
	}{
		{"none", 0, 0, 0},
		{"first_word", FeatureTopology | FeatureSubscribeQueue, 0x4000_0001, 0},
		{"marker_alone_is_not_sent", FeatureExtended | FeatureTopology, 1, 0},
		{"second_word", FeatureTopology | FeatureInspect, 0x8000_0001, 1},
		{"explicit_shard", FeatureInspect | FeatureExplicitShard, 0x8000_0000, 9},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if low, high := tc.f.Words(); low != tc.low || high != tc.high {
				t.Errorf("words %x %x, want %x %x", low, high, tc.low, tc.high)
			}
		})
	}
	if f := JoinFeatures(1, 1); f != FeatureTopology {
		t.Errorf("high word was used without FeatureExtended: %x", f)
	}
	if f := JoinFeatures(0x8000_0001, 1); f != FeatureTopology|FeatureExtended|FeatureInspect {
		t.Errorf("features %x", f)
	}
	var offer Auth
	offer.SetFeatures(FeatureInspect | FeatureRedirect)
	if got := offer.Features(); !got.Has(FeatureInspect | FeatureRedirect | FeatureExtended) {
		t.Errorf("offered %x", got)
	}
	var resp AuthOK
	if resp.SetFeatures(FeatureInspect|FeatureRedirect, offer.Features()); !resp.Features().Has(FeatureInspect |
		FeatureRedirect) {
		t.Errorf("advertised %x", resp.Features())
	}
	resp.SetFeatures(FeatureInspect|FeatureExtended|FeatureRedirect, FeatureRedirect)
	if diff := cmp.Diff(resp, AuthOK{ServerFeatures: Some(uint32(FeatureRedirect))}); diff != "" {
		t.Errorf("features for a client without FeatureExtended:\n%s", diff)
	}
}
