package api

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
)

// metadataFeature returns the name under which the API presents a metadata version as a feature.
func metadataFeature(v metadata.MetadataVersion) string { return fmt.Sprint("metadata_v", uint32(v)) }

// featureNames returns the sorted names of features and of the metadata versions up to v.
func featureNames(features metadata.Features, v metadata.MetadataVersion) []string {
	names := features.Names()
	for v = min(v, metadata.MetadataLatest); v > metadata.MetadataNone; v-- {
		names = append(names, metadataFeature(v))
	}
	slices.Sort(names)
	return names
}

func servingNodes(m *metadata.Image) (count int) {
	for _, n := range m.Nodes() {
		if n.Live {
			count++
		}
	}
	return count
}

// nodesLacking returns the registered nodes, including stopped ones, that do not support version v.
func nodesLacking(m *metadata.Image, v metadata.MetadataVersion) []string {
	lacking := []string{}
	for _, n := range m.Nodes() {
		if !n.Removed && !n.Supports(v) {
			lacking = append(lacking, string(n.ID))
		}
	}
	return lacking
}

func getFeatures(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	supported := metadata.MetadataLatest
	for len(nodesLacking(c.image, supported)) > 0 {
		supported--
	}
	return ok(apitypes.Features{
		Supported:    featureNames(metadata.AllFeatures, supported),
		Enabled:      featureNames(c.image.Features(), c.image.MetadataVersion()),
		ServingNodes: servingNodes(c.image),
	}), nil
}

// finalizeCommand returns the command that finalizes the named feature, and the nodes that do not support the feature.
func finalizeCommand(m *metadata.Image, name string) (_ metadata.Command, lacking []string, _ error) {
	for v := metadata.MetadataV1; v <= metadata.MetadataLatest; v++ {
		if name == metadataFeature(v) {
			return metadata.FinalizeMetadataVersion{Version: v}, nodesLacking(m, v), nil
		}
	}
	feature, err := metadata.ParseFeature(name)
	if err != nil {
		return nil, nil, newError(http.StatusNotFound, codeUnknownFeature, "unknown feature %s: use one of %s",
			truncate(name), strings.Join(featureNames(metadata.AllFeatures, metadata.MetadataLatest), ", "))
	}
	return metadata.FinalizeFeature{Feature: feature}, []string{}, nil
}

// finalizeFeature finalizes a fleet feature or a metadata version. A dry run is rejected for the same reasons.
func finalizeFeature(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return response{}, err
	}
	dryRun, err := c.boolQuery("dry_run")
	if err != nil {
		return response{}, err
	}
	name := c.params["feature"]
	cmd, lacking, err := finalizeCommand(c.image, name)
	if err != nil {
		return response{}, err
	}
	out := apitypes.Finalized{Feature: name, DryRun: dryRun, Lacking: lacking, ServingNodes: servingNodes(c.image)}
	switch {
	case slices.Contains(featureNames(c.image.Features(), c.image.MetadataVersion()), name):
		out.Enabled = true
	case len(lacking) > 0:
		err = metadata.Conflictf("feature_unsupported", "%s is not supported by these nodes: %s; upgrade or remove them",
			name, strings.Join(lacking, ", "))
	case out.ServingNodes == 0:
		err = metadata.Conflictf("feature_unsupported", "no broker is live: start one and retry")
	default:
		out.WouldEnable, out.Enabled, err = dryRun, !dryRun, c.finalize(cmd, dryRun)
	}
	return ok(out), err
}

func (c *call) finalize(cmd metadata.Command, dryRun bool) error {
	if f, isVersion := cmd.(metadata.FinalizeMetadataVersion); isVersion {
		if err := c.server.opts.Controller.CheckMembers(c.ctx, f.Version); err != nil {
			return err
		}
	}
	_, err := c.applyOrPreview(cmd, dryRun)
	return err
}
