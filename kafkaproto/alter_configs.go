package kafkaproto

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// AlterConfigs, versions 0 to 2.
//
//	1  client-side throttling
//	2  flexible
//
// IncrementalAlterConfigs, versions 0 and 1.
//
//	1  flexible
//
// AlterConfigs replaces all of a topic's configs, so omitted keys revert to their defaults. IncrementalAlterConfigs
// sets, deletes, appends and subtracts. Both change each resource atomically. A duplicate resource, or a resource with
// a duplicate key, gets one INVALID_REQUEST result.
//
// Differences from Kafka: only groups, topics, their cluster-wide defaults (the broker resource with an empty name) and
// replication throttles can be altered. AlterConfigs keeps felix.consistency unless the request sets it.

// resourceChange holds the changes to one resource in an AlterConfigs or IncrementalAlterConfigs request.
type resourceChange struct {
	kind     kmsg.ConfigResourceType
	name     string
	changes  []kafkaconfig.ConfigChange
	nullKeys []string // keys whose required value is null
}

// resourceKey identifies a config resource, to detect duplicates in a request.
type resourceKey struct {
	kind kmsg.ConfigResourceType
	name string
}

// resourceResult is the result of altering one resource.
type resourceResult struct {
	kind kmsg.ConfigResourceType
	name string
	err  error
}

func handleAlterConfigs(c *call) {
	req := c.req.(*kmsg.AlterConfigsRequest)
	resp := c.emptyResponse().(*kmsg.AlterConfigsResponse)
	list := make([]resourceChange, len(req.Resources))
	for i := range req.Resources {
		r := &req.Resources[i]
		list[i] = resourceChange{kind: r.ResourceType, name: r.ResourceName}
		for j := range r.Configs {
			list[i].add(r.Configs[j].Name, kafkaconfig.ConfigSet, r.Configs[j].Value)
		}
	}
	resp.Resources = make([]kmsg.AlterConfigsResponseResource, 0, len(list))
	for _, o := range c.alterConfigs(list, true, req.ValidateOnly) {
		out := kmsg.NewAlterConfigsResponseResource()
		out.ResourceType, out.ResourceName = o.kind, o.name
		out.ErrorCode, out.ErrorMessage = c.errorFields(o.err)
		resp.Resources = append(resp.Resources, out)
	}
	c.reply(resp)
}

func handleIncrementalAlterConfigs(c *call) {
	req := c.req.(*kmsg.IncrementalAlterConfigsRequest)
	resp := c.emptyResponse().(*kmsg.IncrementalAlterConfigsResponse)
	list := make([]resourceChange, len(req.Resources))
	for i := range req.Resources {
		r := &req.Resources[i]
		list[i] = resourceChange{kind: r.ResourceType, name: r.ResourceName}
		for j := range r.Configs {
			list[i].add(r.Configs[j].Name, kafkaconfig.ConfigOp(r.Configs[j].Op), r.Configs[j].Value)
		}
	}
	resp.Resources = make([]kmsg.IncrementalAlterConfigsResponseResource, 0, len(list))
	for _, o := range c.alterConfigs(list, false, req.ValidateOnly) {
		out := kmsg.NewIncrementalAlterConfigsResponseResource()
		out.ResourceType, out.ResourceName = o.kind, o.name
		out.ErrorCode, out.ErrorMessage = c.errorFields(o.err)
		resp.Resources = append(resp.Resources, out)
	}
	c.reply(resp)
}

func (r *resourceChange) add(name string, op kafkaconfig.ConfigOp, value *string) {
	ch := kafkaconfig.ConfigChange{Name: name, Op: op}
	switch {
	case value != nil:
		ch.Value = *value
	case op != kafkaconfig.ConfigDelete:
		r.nullKeys = append(r.nullKeys, name)
	}
	r.changes = append(r.changes, ch)
}

// validate rejects duplicate keys and missing values. The controller validates the values themselves.
func (r *resourceChange) validate() error {
	keys := make([]string, len(r.changes))
	for i := range r.changes {
		keys[i] = r.changes[i].Name
	}
	slices.Sort(keys)
	for i := 1; i < len(keys); i++ {
		if keys[i] == keys[i-1] {
			return errcode.Newf(errcode.InvalidRequest, "error due to duplicate config keys: %.128s", keys[i])
		}
	}
	if len(r.nullKeys) > 0 {
		return errcode.Newf(errcode.InvalidRequest, "null value not supported for: %.512s",
			strings.Join(r.nullKeys, ", "))
	}
	return nil
}

// alterConfigs implements AlterConfigs (replace is true) and IncrementalAlterConfigs. It returns one result per
// distinct resource, in request order.
func (c *call) alterConfigs(list []resourceChange, replace, validateOnly bool) []resourceResult {
	seen := keyCounts[resourceKey]{}
	for i := range list {
		seen.add(resourceKey{list[i].kind, list[i].name})
	}
	image := c.image()
	out := make([]resourceResult, 0, len(list))
	var wanted []broker.ConfigChanges
	var indexes []int
	for i := range list {
		r := &list[i]
		key := resourceKey{r.kind, r.name}
		duplicate := seen.repeated(key)
		if seen.markHandled(key) {
			continue
		}
		o := resourceResult{kind: r.kind, name: r.name}
		var t *metadata.Topic
		if key == (resourceKey{kind: kmsg.ConfigResourceTypeBroker}) && !duplicate {
			o.err = c.alterTopicDefaults(r, replace, validateOnly)
		} else if r.kind == kmsg.ConfigResourceTypeBroker && !duplicate {
			o.err = c.alterThrottles(r, replace, validateOnly)
		} else if r.kind == kmsg.ConfigResourceTypeGroupConfig && !duplicate {
			o.err = c.alterGroupConfig(r, replace, validateOnly)
		} else if t, o.err = c.alterableTopic(image, r, duplicate); o.err == nil {
			wanted = append(wanted, broker.ConfigChanges{
				Topic: broker.TopicName{Namespace: t.Namespace, Stream: t.Name}, Replace: replace, Changes: r.changes,
			})
			indexes = append(indexes, len(out))
		}
		out = append(out, o)
	}
	ctx, cancel := c.adminContext(0)
	defer cancel()
	for k, res := range c.admin().AlterTopicConfigs(ctx, c.caller(), wanted, validateOnly) {
		out[indexes[k]].err = res.Err
	}
	return out
}

func (c *call) alterTopicDefaults(r *resourceChange, replace, validateOnly bool) error {
	if err := r.validate(); err != nil {
		return err
	}
	if slices.ContainsFunc(r.changes, setsThrottle) {
		return errDefaultThrottle
	}
	// Only the defaults of topic configs can be set, so deleting any other config has no effect.
	changes := slices.DeleteFunc(r.changes, func(ch kafkaconfig.ConfigChange) bool {
		def, _ := kafkaconfig.TopicConfigBySynonym(ch.Name)
		return def == nil && ch.Op == kafkaconfig.ConfigDelete
	})
	ctx, cancel := c.adminContext(0)
	defer cancel()
	return c.admin().AlterTopicDefaults(ctx, c.caller(),
		metadata.SetTopicDefaults{Changes: changes, Replace: replace, ValidateOnly: validateOnly})
}

// alterableTopic returns the topic that r refers to, if the change is well formed and the caller is authorized.
func (c *call) alterableTopic(image *metadata.Image, r *resourceChange, duplicate bool) (*metadata.Topic, error) {
	switch {
	case duplicate:
		return nil, errDuplicateResource
	case r.kind != kmsg.ConfigResourceTypeTopic:
		return nil, unsupportedResourceError(r.kind)
	}
	if _, _, err := splitTopicName(r.name); err != nil {
		return nil, err
	}
	t, err := c.authorizeTopic(image, r.name, broker.TopicAlterConfigs)
	if err != nil {
		return nil, err
	}
	return t, r.validate()
}
