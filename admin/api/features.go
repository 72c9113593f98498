package api

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

// featureNames returns the sorted names of features and of the metadata versions up to v.
func featureNames(features metadata.Features, v metadata.MetadataVersion) []string {
	names := features.Names()
	for v = min(v, metadata.MetadataLatest); v > metadata.MetadataNone; v-- {
		names = append(names, v.FeatureName())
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

// upgradeNotice describes the state of an upgrade and its next step. It returns "" if no upgrade is in progress.
func upgradeNotice(m *metadata.Image, reports []health.NodeReport) string {
	byVersion := map[string][]string{}
	waitingFor := nodesLacking(m, metadata.MetadataLatest)
	for _, r := range reports {
		if r.Responding {
			byVersion[r.Version] = append(byVersion[r.Version], string(r.Node))
		} else {
			waitingFor = append(waitingFor, string(r.Node))
		}
	}
	switch latest := metadata.MetadataLatest; {
	case len(byVersion) > 1:
		var versions []string
		for _, version := range slices.Sorted(maps.Keys(byVersion)) {
			versions = append(versions, fmt.Sprintf("%s (%s)", version, strings.Join(byVersion[version], ", ")))
		}
		return "the nodes run different versions: " + strings.Join(versions, ", ") + "; finish the upgrade or roll it back"
	case m.MetadataVersion() == latest:
		return ""
	case len(waitingFor) > 0:
		slices.Sort(waitingFor)
		return fmt.Sprintf("metadata version %d can be finalized once these nodes run this version: %s",
			latest, strings.Join(slices.Compact(waitingFor), ", "))
	default:
		return fmt.Sprintf("metadata version %d is ready to finalize, which enables its features and rules out a "+
			"rollback: run %s", latest, latest.FinalizeCommand())
	}
}

func getFeatures(c *call) (response, error) {
	if err := c.authorizeCluster(auth.NodeView); err != nil {
		return response{}, err
	}
	supported := metadata.MetadataLatest
	// A node that has been down since a migration is still registered with the version before it.
	for supported > c.image.MetadataVersion() && len(nodesLacking(c.image, supported)) > 0 {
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
		if name == v.FeatureName() {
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
	if f, isVersion := cmd.(metadata.FinalizeMetadataVersion); isVersion && f.Version > metadata.MetadataReleased {
		out.Warning = fmt.Sprintf("metadata version %d has not been released, so later builds may be unable to read "+
			"this cluster's data", f.Version)
	}
	switch {
	case slices.Contains(featureNames(c.image.Features(), c.image.MetadataVersion()), name):
		out.Enabled = true
	case len(lacking) > 0:
		err = metadata.Conflictf("feature_unsupported", "%s is not supported by these nodes: %s; upgrade or remove them",
			name, strings.Join(lacking, ", "))
	case out.ServingNodes == 0:
		err = metadata.Conflictf("feature_unsupported", "no broker is live: start one and retry")
	default:
		out.WouldEnable, out.Enabled = dryRun, !dryRun
		err = c.finalize(cmd, dryRun)
	}
	return ok(out), err
}

// finalize applies or previews cmd.
func (c *call) finalize(cmd metadata.Command, dryRun bool) error {
	if f, isVersion := cmd.(metadata.FinalizeMetadataVersion); isVersion {
		if err := c.server.opts.Controller.CheckMembers(c.ctx, f.Version); err != nil {
			return err
		}
	}
	if _, res := controller.Execute(c.image, cmd); res.Err != nil || dryRun {
		return res.Err
	}
	_, err := c.propose(cmd)
	return err
}
