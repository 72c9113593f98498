package api

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

func actionRoutes() []route {
	const tenant = "/v1/tenants/{tenant}"
	const stream = tenant + "/namespaces/{namespace}/streams/{stream}"
	const deletePerm = "stream.manage on the stream, or Delete on its topic"
	routes := []route{
		act(stream+"/trim", trimStream, "Delete the oldest records of a stream", deletePerm),
		act(stream+"/delete", deleteTopic, "Delete a stream, unless that loses more than the caller accepts", deletePerm),
		act(stream+"/change", changeTopic, "Change a stream, unless that endangers more jobs than the caller accepts",
			"stream.manage on the stream; for configs, AlterConfigs on its topic suffices"),
		act(stream+"/seek-queue", seekQueue, "Move or create a queue", "group.manage on the queue"),
		act(stream+"/delete-queue", deleteQueue, "Delete a queue and its dead letters", "group.manage on the queue"),
		act(tenant+"/reset-group", resetGroup, "Set the committed offsets of a Kafka group",
			"Read on the Kafka group and on its topics"),
		act(tenant+"/delete-group", deleteGroup, "Delete a Kafka group with its offsets or queues",
			"Delete on the Kafka group; for a share group, also Read on its topics"),
		act(tenant+"/namespaces/{namespace}/caches/{cache}/delete", removeCache,
			"Delete a cache, unless that loses more than the caller accepts", "cache.manage on the cache"),
		act(tenant+"/namespaces/{namespace}/delete", removeNamespace,
			"Delete a namespace, unless that loses more than the caller accepts", "ns.manage on the namespace"),
	}
	tenants := act(tenant+"/delete", removeTenant,
		"Delete a tenant, unless that loses more than the caller accepts", "tenant.manage on cluster:*")
	tenants.auth, tenants.extraErrors = authOperator, []int{http.StatusConflict}
	defaults := act("/v1/topic-defaults/change", changeTopicDefaults,
		"Change the cluster-wide defaults of topic configs", "node.manage on cluster:*")
	defaults.auth, defaults.extraErrors = authAnyTenant, []int{http.StatusConflict}
	return append(routes, tenants, defaults)
}

// act returns the route of an action. run authorizes the request, and passes it to the planner.
func act[Request, Result any](path string, run func(*call, *Request) (Result, error), summary, perm string) route {
	return route{
		method: http.MethodPost, path: path, auth: authPathTenant, perm: perm, summary: summary, named: run,
		query:   []parameter{{name: "dry_run", description: "Only show the effect.", schema: boolSchema}},
		request: *new(Request), responses: map[int]any{http.StatusOK: *new(Result)},
		extraErrors: []int{http.StatusNotFound, http.StatusConflict},
		handle: func(c *call) (_ response, err error) {
			var req Request
			if c.previews, err = c.boolQuery("dry_run"); err != nil {
				return response{}, err
			}
			if err := c.readBody(&req); err != nil {
				return response{}, err
			}
			out, err := run(c, &req)
			return ok(out), err
		},
	}
}

func (c *call) planner() *action.Planner {
	opts := &c.server.opts
	p := &action.Planner{
		Context: c.ctx, Image: c.image, Identity: c.identity, DryRun: c.previews, Now: opts.Now, Shards: opts.Shards,
		Unconditional: c.route.method != http.MethodPost, // DELETE and PATCH have no guards
		Forbid: func(missing auth.Action, object string) error {
			return &action.Error{Status: http.StatusForbidden, Code: codeForbidden, Message: c.forbid(missing, object).Error()}
		},
		WriteContext: func() (context.Context, context.CancelFunc) {
			return context.WithTimeout(c.request.Context(), opts.WriteTimeout)
		},
		Propose: func(cmd metadata.Command) error {
			res, err := c.propose(cmd)
			return cmp.Or(err, firstError(res))
		},
	}
	if opts.Kafka != nil {
		token, _ := bearerToken(c.request.Header) // the caller has authenticated with it
		p.Kafka = func() (*kafka.Client, error) { return opts.Kafka(token, c.actor().Address) }
	}
	return p
}

// actionTopic returns the stream in the path, if the caller may perform the Kafka operation op on it, and if it is the
// one that the caller has seen.
func (c *call) actionTopic(op auth.Action, seenID string) (*metadata.Topic, error) {
	namespace, name := c.params["namespace"], c.params["stream"]
	if !c.identity.Grants.AllowedTopic(op, namespace, name) {
		if err := c.authorizeStream(op, namespace, name); err != nil {
			return nil, err
		}
	}
	return c.planner().SeenTopic(namespace, name, seenID)
}

func trimStream(c *call, req *apitypes.TrimRequest) (out apitypes.Trim, _ error) {
	t, err := c.actionTopic(auth.KafkaDelete, req.TopicID)
	if err != nil {
		return out, err
	}
	return c.planner().Trim(t, req)
}

func deleteTopic(c *call, req *apitypes.TopicDeletionRequest) (out apitypes.TopicDeletion, _ error) {
	t, err := c.actionTopic(auth.KafkaDelete, req.TopicID)
	if err != nil {
		return out, err
	}
	return c.planner().DeleteTopic(t, req)
}

func changeTopic(c *call, req *apitypes.TopicChangeRequest) (out apitypes.TopicChange, _ error) {
	if req.Settings != nil { // Kafka's AlterConfigs does not cover all of them
		if err := c.authorizeStream(auth.KafkaAlterConfigs, c.params["namespace"], c.params["stream"]); err != nil {
			return out, err
		}
	}
	t, err := c.actionTopic(auth.KafkaAlterConfigs, req.TopicID)
	if err != nil {
		return out, err
	}
	var cmd metadata.Command
	switch {
	case (req.Configs == nil) == (req.Settings == nil):
		err = badRequest("exactly one of configs and settings is required")
	case req.Configs != nil:
		cmd, err = c.configsCommand(t, req.Configs)
	default:
		cmd, err = updateCommand(metadata.TopicRef{ID: t.ID, Tenant: t.Tenant}, (*apitypes.StreamPatch)(req.Settings))
	}
	if err != nil {
		return out, err
	}
	return c.planner().ChangeTopic(t, cmd, req)
}

func changeTopicDefaults(c *call, req *apitypes.DefaultsChangeRequest) (out apitypes.DefaultsChange, _ error) {
	if err := c.authorizeCluster(auth.NodeManage); err != nil {
		return out, err
	}
	changes, err := configChanges(&req.Configs, func(name string) bool {
		def, _ := kafkaconfig.TopicConfigBySynonym(name)
		return def != nil
	})
	if err != nil {
		return out, err
	}
	topics := slices.Collect(filter(topicsAfter(c.image, "", "", ""), isUserStream))
	return c.planner().ChangeDefaults(topics, metadata.SetTopicDefaults{Changes: changes}, req)
}

// maxQueueNameBytes is queue.MaxGroupNameBytes.
const maxQueueNameBytes = 255

// actionQueue returns the queue that req names, if the caller may change it.
func (c *call) actionQueue(req *apitypes.QueueRequest) (q action.Queue, _ error) {
	if req.Group == "" || len(req.Group) > maxQueueNameBytes {
		return q, badRequest("group must have 1 to %d bytes", maxQueueNameBytes)
	}
	if err := c.authorizeQueue(auth.PreviewQueueChange, req.Group); err != nil {
		return q, err
	}
	return c.planner().Queue(c.params["namespace"], c.params["stream"], req)
}

func seekQueue(c *call, req *apitypes.SeekRequest) (out apitypes.Seek, _ error) {
	q, err := c.actionQueue(&req.QueueRequest)
	if err != nil {
		return out, err
	}
	return q.Seek(req)
}

func deleteQueue(c *call, req *apitypes.QueueDeletionRequest) (out apitypes.QueueDeletion, _ error) {
	q, err := c.actionQueue(&req.QueueRequest)
	if err != nil {
		return out, err
	}
	return q.Delete(req)
}

func (c *call) authorizeKafkaGroup(op auth.Action, group string) error {
	if c.identity.Grants.AllowedKafka(op, auth.KafkaGroupObject, group) {
		return required("group", group)
	}
	return c.forbid(op, "kafka-group:"+c.params["tenant"]+"/"+truncate(group))
}

func resetGroup(c *call, req *apitypes.ResetRequest) (out apitypes.Reset, _ error) {
	if err := c.authorizeKafkaGroup(auth.KafkaRead, req.Group); err != nil {
		return out, err
	}
	return c.planner().ResetGroup(req)
}

func deleteGroup(c *call, req *apitypes.GroupRequest) (out apitypes.GroupDeletion, _ error) {
	if err := c.authorizeKafkaGroup(auth.KafkaDelete, req.Group); err != nil {
		return out, err
	}
	return c.planner().DeleteGroup(req)
}
