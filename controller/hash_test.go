package controller

import (
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/metadata"
)

func TestDivergedImageIsReported(t *testing.T) {
	c := openController(t)
	core, logs := observer.New(zap.ErrorLevel)
	c.logger = zap.New(core)
	b := metadata.NewBuilder(c.Image())
	b.SetNextProducerID(7)
	for want, m := range []*metadata.Image{c.Image(), b.Build(c.Image().Version())} {
		if !c.compareHash(t.Context(), m) || logs.Len() != want || c.MetadataDiffers() != (want > 0) {
			t.Errorf("%d mismatches, want %d", logs.Len(), want)
		}
	}
	if logs.FilterMessageSnippet("keep the data directories").Len() != 1 {
		t.Errorf("the message may cost the newer copy: %v", logs.All())
	}
}
