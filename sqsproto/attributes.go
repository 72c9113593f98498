package sqsproto

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue/queuetypes"
)

// The attributes of a queue, apart from metadata.SQSAttributes.
const (
	all               = "All"
	queueARN          = "QueueArn"
	visibilityTimeout = "VisibilityTimeout"
	retentionPeriod   = "MessageRetentionPeriod"
	redrivePolicy     = "RedrivePolicy"
	fifoQueue         = "FifoQueue"
	managedEncryption = "SqsManagedSseEnabled"
)

const (
	maxVisibilitySeconds = 12 * 60 * 60
	maxReceiveCount      = 1000
	defaultReceiveCount  = "10"
)

var (
	// countAttributes are the numbers of ready, claimed and delayed messages.
	countAttributes = []string{
		"ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed",
	}
	// protections would promise something that Felix does not do, so they can only be empty or false.
	protections = []string{
		"Policy", "RedriveAllowPolicy", "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds", managedEncryption,
	}
	otherAttributes = []string{
		all, queueARN, visibilityTimeout, retentionPeriod, redrivePolicy, fifoQueue, metadata.SQSCreated,
		metadata.SQSModified,
	}

	errFIFOName = invalidf("the attribute FifoQueue must be true if the name ends in .fifo, and only then")
)

func isUnknownAttribute(name string) bool {
	return metadata.FindSQSAttribute(name) == nil && !slices.Contains(countAttributes, name) &&
		!slices.Contains(protections, name) && !slices.Contains(otherAttributes, name)
}

func unknownAttribute(name string) error {
	return newError(invalidAttributeName, "Unknown Attribute %.64s.", name)
}

// parseAttributes returns the command that gives the named queue the attributes. It also returns these in the form of
// settingsOf, with a name in place of an ARN.
func parseAttributes(
	queue string, attributes map[string]string,
) (cmd metadata.ChangeSQSQueue, canonical map[string]string, err error) {
	cmd.Attributes, canonical = map[string]string{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		if canonical[name], err = parseAttribute(&cmd, name, attributes[name], metadata.IsFIFO(queue)); err != nil {
			return cmd, nil, err
		}
	}
	return cmd, canonical, nil
}

func parseAttribute(cmd *metadata.ChangeSQSQueue, name, text string, fifo bool) (canonical string, err error) {
	switch stored := metadata.FindSQSAttribute(name); {
	case stored != nil && stored.OnlyFIFO && !fifo && strings.EqualFold(text, stored.Default):
		return "", nil // tools such as Terraform send every attribute
	case stored != nil && (fifo || !stored.OnlyFIFO):
		cmd.Attributes[name], err = metadata.ParseSQSAttribute(name, text, fifo)
		return cmd.Attributes[name], err
	case name == visibilityTimeout:
		seconds, err := parseNumber(name, text, 0, maxVisibilitySeconds)
		set(cmd, metadata.QueueVisibilityMs, strconv.FormatInt(visibilityOf(seconds).Milliseconds(), 10))
		return strconv.Itoa(seconds), err
	case name == retentionPeriod:
		seconds, err := parseNumber(name, text, metadata.MinSQSRetentionSeconds, metadata.MaxSQSRetentionSeconds)
		cmd.RetentionSeconds = int64(seconds)
		return strconv.Itoa(seconds), err
	case name == redrivePolicy:
		return parseRedrivePolicy(cmd, text)
	case name == fifoQueue && strings.EqualFold(text, strconv.FormatBool(fifo)):
		return strconv.FormatBool(fifo), nil
	case name == fifoQueue:
		return "", errFIFOName
	case !slices.Contains(protections, name):
		return "", unknownAttribute(name)
	case text != "" && !strings.EqualFold(text, "false"):
		return "", newError(invalidAttributeValue, "%s must be empty or false, because Felix would not apply it", name)
	case name == managedEncryption:
		return "false", nil
	}
	return "", nil
}

func parseNumber(name, text string, lowest, highest int) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < lowest || n > highest {
		return 0, newError(invalidAttributeValue, "Invalid value for the parameter %s: use a number from %d to %d.",
			name, lowest, highest)
	}
	return n, nil
}

// visibilityOf converts a visibility timeout. A duration of 0 would select the default.
func visibilityOf(seconds int) time.Duration {
	return max(time.Duration(seconds)*time.Second, time.Millisecond)
}

func set(cmd *metadata.ChangeSQSQueue, setting, value string) {
	cmd.Settings = append(cmd.Settings, kafkaconfig.ConfigChange{Name: setting, Op: kafkaconfig.ConfigSet, Value: value})
}

type policy struct {
	Target string         `json:"deadLetterTargetArn"`
	Count  jsontext.Value `json:"maxReceiveCount"` // a number or a string
}

func formatPolicy(target string, count int) string {
	text, _ := json.Marshal(policy{target, jsontext.Value(strconv.Itoa(count))}, responseJSON) // cannot fail
	return string(text)
}

func parseRedrivePolicy(cmd *metadata.ChangeSQSQueue, text string) (canonical string, _ error) {
	var p policy
	if text != "" && json.Unmarshal([]byte(text), &p) != nil {
		return "", invalidf("RedrivePolicy must be a JSON object with deadLetterTargetArn and maxReceiveCount")
	}
	if p.Target == "" && p.Count == nil {
		cmd.Settings = append(cmd.Settings,
			kafkaconfig.ConfigChange{Name: metadata.QueueDeadLetterTopic, Op: kafkaconfig.ConfigDelete})
		set(cmd, metadata.QueueMaxAttempts, queuetypes.Unlimited)
		return "", nil
	}
	target := p.Target[strings.LastIndexByte(p.Target, ':')+1:]
	if checkName(target) != nil {
		return "", invalidf("the deadLetterTargetArn of RedrivePolicy must be the ARN of a queue")
	}
	count, err := strconv.Atoi(cmp.Or(strings.Trim(string(p.Count), `"`), defaultReceiveCount))
	if err != nil || count < 1 || count > maxReceiveCount {
		return "", invalidf("the maxReceiveCount of RedrivePolicy must be from 1 to %d", maxReceiveCount)
	}
	set(cmd, metadata.QueueDeadLetterTopic, target)
	set(cmd, metadata.QueueMaxAttempts, strconv.Itoa(count))
	return formatPolicy(target, count), nil
}

// settingsOf returns the effective attributes of q, without its counts. They are limited to the ranges of SQS, because
// felixctl can exceed those. arn converts the name of the dead-letter queue.
func (c *call) settingsOf(q *metadata.SQSQueue, arn func(name string) string) map[string]string {
	s := q.Config.QueueSettings().Or(c.s.opts.Queues.Defaults())
	visibility := min(s.Visibility, c.s.opts.Queues.MaxVisibility())
	attributes := map[string]string{
		visibilityTimeout: strconv.Itoa(min(int(visibility/time.Second), maxVisibilitySeconds)),
		retentionPeriod:   strconv.FormatInt(metadata.SQSRetentionSeconds(q.Topic), 10),
		fifoQueue:         strconv.FormatBool(q.FIFO()), managedEncryption: "false",
		metadata.SQSCreated: q.Attribute(metadata.SQSCreated), metadata.SQSModified: q.Attribute(metadata.SQSModified),
	}
	for _, a := range metadata.SQSAttributes {
		if q.FIFO() || !a.OnlyFIFO {
			attributes[a.Name] = q.Attribute(a.Name)
		}
	}
	if target := q.Config.DeadLetterTopic(); target != "" {
		attributes[redrivePolicy] = formatPolicy(arn(target), min(s.MaxAttempts, maxReceiveCount))
	}
	return attributes
}
