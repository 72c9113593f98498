package console

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/queue/queuetypes"
)

// queueField is a field of the form for a queue's settings.
type queueField struct {
	Name        string // also that of felixctl's flag
	Label, Help string
	Choices     []string // nil for a text field

	// format returns the setting as the field accepts it, or "" if it is not set.
	format func(apitypes.QueueLimits) string
	// parse sets the field's part of a patch. An empty text restores the default.
	parse func(r *request, text string, patch *apitypes.QueueSettingsPatch) error
}

var queueFields = []queueField{
	{
		Name: "max-attempts", Label: "Maximum attempts", Help: "Deliveries before a job becomes a dead letter, or unlimited.",
		format: func(l apitypes.QueueLimits) string {
			if l.MaxAttempts == 0 {
				return ""
			}
			return queuetypes.FormatAttempts(l.MaxAttempts)
		},
		parse: func(_ *request, text string, p *apitypes.QueueSettingsPatch) error {
			if text == queuetypes.Unlimited {
				text = strconv.Itoa(queuetypes.UnlimitedAttempts)
			}
			return parseQueueLimit(units.Count, text, &p.MaxAttempts)
		},
	},
	{
		Name: "max-in-flight", Label: "Maximum jobs in flight", Help: "Claimed jobs in each partition.",
		format: func(l apitypes.QueueLimits) string { return formatQueueLimit(units.Count, l.MaxInFlight) },
		parse: func(_ *request, text string, p *apitypes.QueueSettingsPatch) error {
			return parseQueueLimit(units.Count, text, &p.MaxInFlight)
		},
	},
	{
		Name: "visibility", Label: "Visibility timeout",
		Help: "How long a job stays claimed, such as 90s or 5m. " +
			"If you shorten it, a running job may be delivered to a second worker.",
		format: func(l apitypes.QueueLimits) string { return formatQueueLimit(units.Milliseconds, l.VisibilityMs) },
		parse: func(_ *request, text string, p *apitypes.QueueSettingsPatch) error {
			return parseQueueDuration(text, &p.VisibilityMs)
		},
	},
	{
		Name: "backoff", Label: "Backoff",
		Help: "The delay after a job's first failure. It doubles with each attempt, and 0 turns it off.",
		format: func(l apitypes.QueueLimits) string {
			if l.BackoffMs == nil {
				return ""
			}
			return cmp.Or(formatQueueLimit(units.Milliseconds, *l.BackoffMs), "0s")
		},
		parse: func(_ *request, text string, p *apitypes.QueueSettingsPatch) error {
			if d, err := units.ParseDuration(text); err == nil && d == 0 {
				p.BackoffMs = apitypes.LimitPatch{Present: true, Value: new(int64(0))}
				return nil
			}
			return parseQueueDuration(text, &p.BackoffMs)
		},
	},
	{
		Name: "dead-letter-topic", Label: "Dead-letter topic", Help: "It receives a copy of each dead letter.",
		format: func(l apitypes.QueueLimits) string { return l.DeadLetterTopic },
		parse: func(r *request, text string, p *apitypes.QueueSettingsPatch) error {
			if p.DeadLetterTopic.Present = true; text == "" {
				return nil
			}
			target, err := findStream(r, text)
			p.DeadLetterTopic.Value = new(nameOf(target))
			return err
		},
	},
	{
		Name: "order", Label: "Order", Help: "With key, the jobs of each key run one at a time and in order.",
		Choices: []string{defaultSetting, "none", "key"},
		format:  func(l apitypes.QueueLimits) string { return l.Order },
		parse: func(_ *request, text string, p *apitypes.QueueSettingsPatch) error {
			if p.Order.Present = true; text != "" {
				p.Order.Value = &text
			}
			return nil
		},
	},
}

// defaultSetting restores a default, like an empty field.
const defaultSetting = "default"

func formatQueueLimit(q units.Quantity, n int64) string {
	if n == 0 {
		return ""
	}
	return q.Format(n)
}

func parseQueueLimit(q units.Quantity, text string, patch *apitypes.LimitPatch) error {
	if patch.Present = true; text == "" {
		return nil
	}
	n, err := q.ParseLimit(text, nil)
	patch.Value = &n
	return err
}

// parseQueueDuration requires a unit, as felixctl does.
func parseQueueDuration(text string, patch *apitypes.LimitPatch) error {
	if err := requireUnit(text); err != nil {
		return err
	}
	return parseQueueLimit(units.Milliseconds, text, patch)
}

// requireUnit rejects a duration such as 30, which would mean milliseconds.
func requireUnit(text string) error {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return invalid("%d needs a unit, as in %[1]ds, %[1]dm or %[1]dd", n)
	}
	return nil
}

// change returns the submitted value, which is "" for the default, and whether the user has edited it.
func (f queueField) change(r *request) (text string, isChanged bool) {
	value := func(name string) string {
		if text := r.value(name); text != defaultSetting {
			return text
		}
		return ""
	}
	return value(f.Name), r.http.Form.Has(f.Name) && value(f.Name) != value("old-"+f.Name)
}

// queueSetting is a field with its values.
type queueSetting struct {
	queueField
	Own, Effective string
}

type queueSettingsPage struct {
	queue
	Fields  []queueSetting
	Warning string
}

func (r *request) queueSettingsPath() string {
	return r.namespacePath("streams", r.path("stream"), "queue-groups", r.path("group"), "settings")
}

// loadQueueSettings does not describe the queue, so that its settings can be changed while a shard is offline.
func loadQueueSettings(r *request) (any, error) {
	var s apitypes.QueueSettings
	if err := r.get(r.queueSettingsPath(), &s); err != nil {
		return nil, err
	}
	page := queueSettingsPage{queue: r.namedQueue(), Warning: sentence(s.Warning)}
	for _, f := range queueFields {
		effective := cmp.Or(f.format(s.Effective), "none")
		if f.Name == "backoff" && s.Effective.BackoffMs == nil {
			effective = s.Backoff()
		}
		page.Fields = append(page.Fields, queueSetting{f, f.format(s.Overrides), effective})
	}
	return page, nil
}

func configureQueueCommand(r *request) command {
	c := r.queueCommand("set")
	for _, f := range queueFields {
		if text, isChanged := f.change(r); isChanged {
			c = c.flag(f.Name, cmp.Or(text, defaultSetting))
		}
	}
	return c
}

// configureQueue sends only the changed settings, so that it does not undo a concurrent change of the others.
func configureQueue(r *request) (outcome, error) {
	var patch apitypes.QueueSettingsPatch
	var changes []string
	for _, f := range queueFields {
		text, isChanged := f.change(r)
		if !isChanged {
			continue
		}
		if err := f.parse(r, text, &patch); err != nil {
			return outcome{}, invalid("%s: %s", f.Label, messageOf(err))
		}
		changes = append(changes, "the "+strings.ToLower(f.Label)+" to "+cmp.Or(text, "the default"))
	}
	if len(changes) == 0 {
		return outcome{}, invalid("No setting was changed.")
	}
	var result apitypes.QueueSettings
	err := r.rest(http.MethodPatch, r.queueSettingsPath(), patch, &result)
	return outcome{message: strings.TrimSpace("Changed " + strings.Join(changes, ", ") + ". " + sentence(result.Warning))},
		err
}
