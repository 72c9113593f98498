package kafkaproto

import (
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// DescribeConfigs, versions 0 to 4.
//
//	1  source of each value, synonyms if requested
//	3  type of each value, documentation if requested
//	4  flexible
//
// A topic resource lists every config with its source. A broker resource must name this broker and is read-only. The
// empty broker name denotes the cluster-wide dynamic defaults, which are always empty. A null or empty key list means
// all keys.
//
// Differences from Kafka: logger, client metrics and group resources get INVALID_REQUEST. No config is sensitive.

var errDuplicateResource = errcode.New(errcode.InvalidRequest, "each resource must appear at most once")

func handleDescribeConfigs(c *call) {
	req := c.req.(*kmsg.DescribeConfigsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeConfigsResponse)
	image := c.image()
	d := configDescriber{c: c, image: image, synonyms: req.IncludeSynonyms, docs: req.IncludeDocumentation}
	resp.Resources = make([]kmsg.DescribeConfigsResponseResource, 0, len(req.Resources))
	for i := range req.Resources {
		requested := &req.Resources[i]
		out := kmsg.NewDescribeConfigsResponseResource()
		out.ResourceType, out.ResourceName = requested.ResourceType, requested.ResourceName
		out.Configs = []kmsg.DescribeConfigsResponseResourceConfig{}
		err := d.describeResource(requested, &out)
		out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		resp.Resources = append(resp.Resources, out)
	}
	c.reply(resp)
}

// configDescriber builds the resources of a DescribeConfigs response.
type configDescriber struct {
	c              *call
	image          *cluster.Image
	synonyms, docs bool
}

func (d *configDescriber) describeResource(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	switch requested.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		return d.describeTopic(requested, out)
	case kmsg.ConfigResourceTypeBroker:
		return d.describeBroker(requested, out)
	default:
		return unsupportedResourceError(requested.ResourceType)
	}
}

// unsupportedResourceError explains why configs of resource type t are not available.
func unsupportedResourceError(t kmsg.ConfigResourceType) error {
	switch t {
	case kmsg.ConfigResourceTypeBrokerLogger:
		return errcode.Newf(errcode.InvalidRequest, "log levels cannot be read or set over the Kafka protocol")
	case kmsg.ConfigResourceTypeClientMetrics:
		return errcode.Newf(errcode.InvalidRequest, "client metrics are not supported")
	case kmsg.ConfigResourceTypeGroupConfig:
		return errcode.Newf(errcode.InvalidRequest, "group configs are not supported")
	default:
		return errcode.Newf(errcode.InvalidRequest, "unknown resource type %d", int8(t))
	}
}

// configRequested reports whether a request's key list selects name. An empty list selects every key.
func configRequested(names []string, name string) bool {
	return len(names) == 0 || slices.Contains(names, name)
}

func (d *configDescriber) describeTopic(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	if _, _, err := d.c.srv.names.split(requested.ResourceName); err != nil {
		return err
	}
	t, err := d.c.authorizeTopic(d.image, requested.ResourceName, broker.StreamManage, broker.StreamSubscribe)
	if err != nil {
		return err
	}
	defaults := d.image.Defaults()
	list := cluster.TopicConfigs()
	for i := range list {
		def := &list[i]
		if !configRequested(requested.ConfigNames, def.Name) {
			continue
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		value, source := topicConfigValue(def, t, defaults)
		cfg.Name, cfg.Value, cfg.Source = def.Name, &value, source
		cfg.IsDefault = source == kmsg.ConfigSourceDefaultConfig
		cfg.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{}
		if d.synonyms {
			cfg.ConfigSynonyms = topicConfigSynonyms(def, t, defaults)
		}
		d.setTypeAndDoc(&cfg, def.Type, def.Doc)
		out.Configs = append(out.Configs, cfg)
	}
	return nil
}

func (d *configDescriber) setTypeAndDoc(
	cfg *kmsg.DescribeConfigsResponseResourceConfig, typ cluster.ConfigType, doc string,
) {
	cfg.ConfigType = kmsg.ConfigType(typ)
	if d.docs {
		cfg.Documentation = &doc
	}
}

func (d *configDescriber) describeBroker(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	self := strconv.Itoa(int(d.c.admin().Self()))
	switch {
	case !d.c.caller().Authenticated():
		return errUnauthenticated
	case requested.ResourceName == "":
		return nil
	case requested.ResourceName != self:
		return errcode.Newf(errcode.InvalidRequest,
			"unexpected broker id, expected %s or an empty name, but received %.32q", self, requested.ResourceName)
	}
	for _, b := range cluster.BrokerConfigs(d.c.brokerConfigValues(d.image), d.image.Defaults()) {
		if !configRequested(requested.ConfigNames, b.Name) {
			continue
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		cfg.Name, cfg.Value, cfg.ReadOnly, cfg.IsDefault = b.Name, &b.Value, true, b.Default
		cfg.Source = kmsg.ConfigSourceStaticBrokerConfig
		if b.Default {
			cfg.Source = kmsg.ConfigSourceDefaultConfig
		}
		cfg.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{}
		if d.synonyms {
			s := kmsg.NewDescribeConfigsResponseResourceConfigConfigSynonym()
			s.Name, s.Value, s.Source = b.Name, cfg.Value, cfg.Source
			cfg.ConfigSynonyms = append(cfg.ConfigSynonyms, s)
		}
		d.setTypeAndDoc(&cfg, b.Type, b.Doc)
		out.Configs = append(out.Configs, cfg)
	}
	return nil
}
