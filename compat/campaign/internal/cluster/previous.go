package cluster

import (
	"context"
	"path/filepath"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/metadata"
)

// The last two metadata versions. The previous release has one of them.
var (
	previousVersion = (metadata.MetadataLatest - 1).FeatureName()
	currentVersion  = metadata.MetadataLatest.FeatureName()
	finalizeCommand = "features finalize " + currentVersion
)

// previousRelease returns the server binary that an upgrade starts from.
func previousRelease(ctx context.Context, o campaign.Options) (string, error) {
	if o.Previous != "" {
		return filepath.Abs(o.Previous)
	}
	return harness.PreviousRelease(ctx)
}
