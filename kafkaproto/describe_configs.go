package kafkaproto

import (
	"maps"
	"reflect"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// DescribeConfigs, versions 0 to 4.
//
//	1  source of each value, synonyms if requested
//	3  type of each value, documentation if requested
//	4  flexible
//
// A topic resource lists every config with its source. A broker resource must name this broker, or be empty to list
// the cluster-wide topic defaults that are set. A null or empty key list means all keys.
//
// Differences from Kafka: logger and client metrics resources get INVALID_REQUEST. No config is sensitive.

var errDuplicateResource = errcode.New(errcode.InvalidRequest, "each resource must appear at most once")

// describedConfigBytes estimates the memory of a config in a response.
const describedConfigBytes = 160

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
		err := c.stopped()
		if err == nil {
			err = d.describeResource(requested, &out)
		}
		// One resource is small, so it is measured after it is built.
		if err == nil {
			err = c.reserve(int64(cap(out.Configs))*describedConfigBytes + maxEncodedBytes(reflect.ValueOf(&out)))
		}
		if err != nil {
			out.Configs = nil
		}
		out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		resp.Resources = append(resp.Resources, out)
	}
	c.reply(resp)
}

// configDescriber builds the resources of a DescribeConfigs response.
type configDescriber struct {
	c              *call
	image          *metadata.Image
	synonyms, docs bool
	schedules      schedulePager
}

func (d *configDescriber) describeResource(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	switch requested.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		return d.describeTopic(requested, out)
	case kmsg.ConfigResourceTypeBroker:
		return d.describeBroker(requested, out)
	case kmsg.ConfigResourceTypeGroupConfig:
		return d.describeGroup(requested, out)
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
	if _, _, err := splitTopicName(requested.ResourceName); err != nil {
		return err
	}
	t, err := d.c.authorizeTopic(d.image, requested.ResourceName, broker.TopicDescribeConfigs)
	if err != nil {
		return err
	}
	list := kafkaconfig.TopicConfigs()
	if len(requested.ConfigNames) == 0 {
		out.Configs = slices.Grow(out.Configs, len(list))
	}
	for i := range list {
		def := &list[i]
		if !configRequested(requested.ConfigNames, def.Name) {
			continue
		}
		cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
		value, source := topicConfigValue(def, t, d.image)
		cfg.Name, cfg.Value, cfg.Source = def.Name, &value, source
		cfg.IsDefault = source == kmsg.ConfigSourceDefaultConfig
		cfg.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{}
		if d.synonyms {
			cfg.ConfigSynonyms = topicConfigSynonyms(def, t, d.image)
		}
		d.setTypeAndDoc(&cfg, def.Type, def.Doc)
		out.Configs = append(out.Configs, cfg)
	}
	addProperty := func(name, value string) {
		if configRequested(requested.ConfigNames, name) {
			out.Configs = append(out.Configs, topicProperty(name, value))
		}
	}
	// Kafka clients assume murmur2, so only another partitioner is worth reporting.
	if t.Routing != metadata.RoutingMurmur2 && !t.Internal {
		addProperty(metadata.ConfigPartitioner, t.Routing.String())
	}
	if t.HasCommits {
		addProperty(metadata.ConfigCommits, "true")
	}
	if t.ReadOnly() {
		addProperty(metadata.ConfigMirror, t.Mirror.Name)
	}
	if slices.Contains(requested.ConfigNames, metadata.ConfigQueuePositions) && !t.Internal {
		positions, err := describeQueuePositions(d.c, t)
		if err != nil {
			return err
		}
		out.Configs = append(out.Configs, positions...)
	}
	out.Configs = append(out.Configs, d.describeQueueSettings(t, requested.ConfigNames)...)
	state, err := describeQueueState(d.c, t, requested.ConfigNames)
	if err != nil {
		return err
	}
	pages, err := d.schedules.describe(d.c, t, requested.ConfigNames)
	out.Configs = append(append(out.Configs, state...), pages...)
	return err
}

// topicProperty returns a read-only config. It is reported as a default, so that tools do not copy it to another topic.
func topicProperty(name, value string) kmsg.DescribeConfigsResponseResourceConfig {
	return kmsg.DescribeConfigsResponseResourceConfig{
		Name: name, Value: &value, ReadOnly: true, IsDefault: true,
		Source: kmsg.ConfigSourceDefaultConfig, ConfigType: kmsg.ConfigTypeString,
	}
}

func (d *configDescriber) setTypeAndDoc(
	cfg *kmsg.DescribeConfigsResponseResourceConfig, typ kafkaconfig.ConfigType, doc string,
) {
	cfg.ConfigType = kmsg.ConfigType(typ)
	if d.docs {
		cfg.Documentation = &doc
	}
}

func (d *configDescriber) describeBroker(
	requested *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) error {
	self := int(d.c.admin().Self())
	id, notANumber := strconv.Atoi(requested.ResourceName)
	switch err := d.c.authorizeCluster(broker.ClusterDescribeConfigs); {
	case err != nil:
		return err
	case requested.ResourceName == "":
		d.describeTopicDefaults(requested.ConfigNames, out)
		return nil
	case notANumber != nil || id != self:
		return errcode.Newf(errcode.InvalidRequest,
			"unexpected broker id, expected %d or an empty name, but received %.32q", self, requested.ResourceName)
	}
	for _, b := range kafkaconfig.BrokerConfigs(d.c.brokerConfigValues(d.image), d.image.Defaults()) {
		if !configRequested(requested.ConfigNames, b.Name) {
			continue
		}
		out.Configs = append(out.Configs, d.brokerConfig(b))
	}
	d.describeThrottles(requested.ConfigNames, out)
	return nil
}

func (d *configDescriber) describeTopicDefaults(names []string, out *kmsg.DescribeConfigsResponseResource) {
	defaults := d.image.TopicDefaults()
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		if !configRequested(names, name) {
			continue
		}
		def, _ := kafkaconfig.TopicConfigBySynonym(name)
		cfg := d.brokerConfig(kafkaconfig.BrokerConfig{Name: name, Type: def.Type, Value: defaults[name], Doc: def.Doc})
		// This resource does not belong to a broker, so it has no static or built-in values.
		cfg.ConfigSynonyms = slices.DeleteFunc(cfg.ConfigSynonyms,
			func(s configSynonym) bool { return s.Source != cfg.Source })
		out.Configs = append(out.Configs, cfg)
	}
}

func (d *configDescriber) brokerConfig(b kafkaconfig.BrokerConfig) kmsg.DescribeConfigsResponseResourceConfig {
	synonyms := []configSynonym{{Name: b.Name, Value: &b.Value, Source: kmsg.ConfigSourceStaticBrokerConfig}}
	def, _ := kafkaconfig.TopicConfigBySynonym(b.Name)
	if def != nil {
		synonyms = topicConfigSynonyms(def, new(metadata.Topic), d.image)
	} else if b.Default {
		synonyms[0].Source = kmsg.ConfigSourceDefaultConfig
	}
	cfg := kmsg.NewDescribeConfigsResponseResourceConfig()
	cfg.Name, cfg.Value, cfg.ReadOnly, cfg.Source = b.Name, &b.Value, def == nil, synonyms[0].Source
	cfg.IsDefault = cfg.Source == kmsg.ConfigSourceDefaultConfig
	if d.synonyms {
		cfg.ConfigSynonyms = synonyms
	}
	d.setTypeAndDoc(&cfg, b.Type, b.Doc)
	return cfg
}
