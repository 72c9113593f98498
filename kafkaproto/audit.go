package kafkaproto

import (
	"cmp"
	"reflect"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const maxAuditedNameBytes = 256

// maxAuditedRequestBytes is the size up to which the entry for a change includes the request.
const maxAuditedRequestBytes = 512

func (c *conn) actor() audit.Actor {
	caller := c.currentCaller()
	return audit.Actor{
		Protocol: "kafka", Address: c.addr, Tenant: caller.Tenant,
		Principal: cmp.Or(c.identity.Load().source().Principal, caller.Principal),
	}
}

// recordAuthFailure counts and audits a rejected credential. user is the unverified name that the client sent.
func (c *conn) recordAuthFailure(user string, err error) {
	c.srv.metrics.authFailures.Inc()
	actor := audit.Actor{Protocol: "kafka", Address: c.addr, Principal: user}
	c.srv.opts.Audit.AuthenticationFailed(actor, auth.DetailOf(err))
}

// auditTopicDenial audits err if it denies a Produce or Fetch. Either name or id identifies the topic.
func (c *call) auditTopicDenial(err error, name string, id ids.TopicID) {
	if errcode.Of(err) != errcode.UnauthorizedTopic {
		return
	}
	if t := c.srv.topicByID(c.image(), c.caller().Tenant, id); t != nil {
		name = topicNameOf(t)
	}
	c.srv.opts.Audit.Denied(c.conn.actor(), c.api.name, "topic:"+name)
}

// changeAccess applies and audits a change to the users or rules of the caller's tenant. It does not authorize it.
// Each command needs a case in ForwardedChanges.authorizeAccess.
func (c *call) changeAccess(cmd metadata.Command, descriptions ...string) error {
	if err := c.stopped(); err != nil { // the controller accepts a command even if its context is done
		return err
	}
	ctx, cancel := c.adminContext(0)
	defer cancel()
	err := c.admin().ChangeAccess(ctx, c.caller(), cmd)
	if err == nil || errcode.Of(err) == errcode.QuorumTimeout { // after a timeout, the change may still apply
		for _, d := range descriptions {
			c.srv.opts.Audit.Changed(c.conn.actor(), c.api.name, d, zap.Error(err))
		}
	}
	return err
}

func isDenial(code int16) bool {
	return code >= errcode.UnauthorizedTopic.Kafka() && code <= errcode.UnauthorizedCluster.Kafka()
}

// isChange reports whether the request's successful items are administrative changes. See also changeAccess
// and auditReset.
func (c *call) isChange() bool {
	switch kmsg.Key(c.api.key) {
	case kmsg.CreateTopics, kmsg.CreatePartitions, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs, kmsg.AlterClientQuotas:
		return !reflect.ValueOf(c.req).Elem().FieldByName("ValidateOnly").Bool()
	case kmsg.DeleteTopics, kmsg.DeleteRecords, kmsg.DeleteGroups, kmsg.OffsetDelete, kmsg.ElectLeaders,
		kmsg.AlterPartitionAssignments, kmsg.WriteTxnMarkers,
		kmsg.AlterShareGroupOffsets, kmsg.DeleteShareGroupOffsets:
		return true
	default:
		return false
	}
}

// auditResponse records the denials and changes that resp reports, so that handlers need no audit code of their own.
func (c *call) auditResponse(resp kmsg.Response) {
	log, change := c.srv.opts.Audit, c.isChange()
	if log == nil || !c.denied && !change {
		return
	}
	request := zap.Skip()
	if change && c.req != nil && c.failure == errcode.OK && len(c.body) <= maxAuditedRequestBytes {
		request = zap.Reflect("request", c.req)
	}
	var root responseItem
	seen := keyCounts[responseItem]{}
	if c.group != "" {
		root.object = "group:" + auditedName(c.group)
	}
	root.walk(reflect.ValueOf(resp).Elem(), func(item responseItem) {
		switch object := cmp.Or(item.object, "cluster"); {
		case !isDenial(item.code) && item.code != 0:
		case seen.markHandled(item): // another partition of the same topic, or a repetition
		case isDenial(item.code):
			log.Denied(c.conn.actor(), c.api.name, object)
		case change && item.nested:
			log.Changed(c.conn.actor(), c.api.name, object, request)
		}
	})
}

// auditedName shortens a name, which a response may repeat for each of thousands of entries.
func auditedName(name string) string { return name[:min(len(name), maxAuditedNameBytes)] }

// responseItem is a part of a response that has an error code.
type responseItem struct {
	object string
	code   int16
	nested bool // false for the response's top level
}

// objectFields maps the response fields that name a resource to the prefix of its name in the audit log.
var objectFields = map[string]string{
	"Group": "group:", "GroupID": "group:", "Key": "group:",
	"Topic": "topic:", "ResourceName": "config:", "User": metadata.UserPrefix,
}

// walk visits the struct v and the structs in its slices. item describes the enclosing struct.
func (item responseItem) walk(v reflect.Value, visit func(responseItem)) {
	for name, prefix := range objectFields {
		switch field := reflect.Indirect(v.FieldByName(name)); {
		case field.Kind() != reflect.String:
		case name == "Topic": // keep the group of a committed offset
			item.object = strings.TrimSpace(item.object + " " + prefix + auditedName(field.String()))
		default:
			item.object = prefix + auditedName(field.String())
		}
	}
	if code := v.FieldByName("ErrorCode"); code.IsValid() {
		item.code = int16(code.Int())
		visit(item)
	}
	item.nested = true
	for _, field := range v.Fields() {
		if field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
			for i := range field.Len() {
				item.walk(field.Index(i), visit)
			}
		}
	}
}
