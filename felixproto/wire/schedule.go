package wire

// ScheduleRequest is a request about the schedules of a stream. It requires FeatureSchedules, and is served by the
// leader of shard 0.
type ScheduleRequest interface {
	Message
	Scope() *ScheduleScope
}

// ScheduleScope has the fields that every ScheduleRequest has.
type ScheduleScope struct {
	StreamScope
	RequestID uint64
}

// Scope implements ScheduleRequest.
func (s *ScheduleScope) Scope() *ScheduleScope { return s }

func (s *ScheduleScope) codeScheduleScope(c *coder) {
	s.codeScope(c)
	num(c, "request_id", &s.RequestID)
}

// Schedule is the definition of a schedule.
type Schedule struct {
	Name string
	// Key is that of the ticks. The default is Name. It requires FeatureScheduleControl.
	Key string
	// AtMillis is the Unix time of a single tick, or the time from which EveryMillis counts.
	AtMillis, EveryMillis Opt[int64]
	Cron, TimeZone        string
	Value                 []byte
	Headers               []RecordHeader // their keys must be UTF-8
}

func (s *Schedule) codeSchedule(c *coder) {
	c.str("name", &s.Name)
	c.strOmitZero("key", &s.Key)
	c.signedOpt("at_ms", &s.AtMillis)
	c.signedOpt("every_ms", &s.EveryMillis)
	c.strOmitZero("cron", &s.Cron)
	c.strOmitZero("time_zone", &s.TimeZone)
	c.bytesOpt("value", &s.Value)
	listOmitZero(c, "headers", &s.Headers, func(c *coder, h *RecordHeader) {
		c.str("key", &h.Key)
		c.bytesNullable("value", &h.Value)
	})
}

// ScheduleSet is a request to create or replace a schedule. The response is a SchedulePage with that schedule.
type ScheduleSet struct {
	ScheduleScope
	Schedule
}

func (*ScheduleSet) wireType() string { return "schedule_set" }

func (m *ScheduleSet) codeFields(c *coder) {
	m.codeScheduleScope(c)
	m.codeSchedule(c)
}

// ScheduleGet is a request for one schedule. The response is a SchedulePage, which is empty if there is none.
type ScheduleGet struct {
	ScheduleScope
	Name string
}

func (*ScheduleGet) wireType() string { return "schedule_get" }

func (m *ScheduleGet) codeFields(c *coder) {
	m.codeScheduleScope(c)
	c.str("name", &m.Name)
}

// ScheduleList is a request for schedules in the order of their names. The response is SchedulePage.
type ScheduleList struct {
	ScheduleScope
	// From is the lowest name to list.
	From string
	// Limit is the page size, up to the server's maximum. 0 means that maximum.
	Limit uint32
}

func (*ScheduleList) wireType() string { return "schedule_list" }

func (m *ScheduleList) codeFields(c *coder) {
	m.codeScheduleScope(c)
	c.strOmitZero("from", &m.From)
	numOmitZero(c, "limit", &m.Limit)
}

// ScheduleDelete is a request to delete a schedule. The response is ScheduleDeleted.
type ScheduleDelete struct {
	ScheduleScope
	Name string
}

func (*ScheduleDelete) wireType() string { return "schedule_delete" }

func (m *ScheduleDelete) codeFields(c *coder) {
	m.codeScheduleScope(c)
	c.str("name", &m.Name)
}

// SchedulePage is the response to ScheduleSet, ScheduleGet and ScheduleList.
type SchedulePage struct {
	Schedules []ScheduleInfo
	// Next is the From of the following page, or empty if there is none.
	Next      string
	RequestID uint64
}

// ScheduleInfo is a schedule with its progress.
type ScheduleInfo struct {
	Schedule
	// NextMillis and LastMillis are the due times of the next and the latest tick, or 0 if there is none.
	NextMillis, LastMillis uint64
	// UpcomingMillis has the next few times, except in the response to a ScheduleList.
	UpcomingMillis []uint64
	Shard          uint32 // of the ticks
	Paused         bool
	// LastOffset is that of the latest tick of the current timing, in Shard.
	LastOffset      Opt[uint64]
	Skipped         uint64
	Author, Problem string
}

func (*SchedulePage) wireType() string { return "schedule_page" }

func (m *SchedulePage) codeFields(c *coder) {
	list(c, "schedules", &m.Schedules, func(c *coder, s *ScheduleInfo) {
		s.codeSchedule(c)
		numOmitZero(c, "next_tick_ms", &s.NextMillis)
		numOmitZero(c, "last_tick_ms", &s.LastMillis)
		if set := len(s.UpcomingMillis) > 0; c.present("upcoming_ms", &set) {
			numbers(c, "upcoming_ms", &s.UpcomingMillis)
		}
		numOmitZero(c, "shard", &s.Shard)
		c.booleanOmitZero("paused", &s.Paused)
		numOpt(c, "last_offset", &s.LastOffset)
		numOmitZero(c, "skipped", &s.Skipped)
		c.strOmitZero("author", &s.Author)
		c.strOmitZero("problem", &s.Problem)
	})
	c.strOmitZero("next", &m.Next)
	num(c, "request_id", &m.RequestID)
}

// ScheduleDeleted is the response to ScheduleDelete.
type ScheduleDeleted struct {
	Existed   bool
	RequestID uint64
}

func (*ScheduleDeleted) wireType() string { return "schedule_deleted" }

func (m *ScheduleDeleted) codeFields(c *coder) {
	c.boolean("existed", &m.Existed)
	num(c, "request_id", &m.RequestID)
}

// ScheduleControl is a request to pause, resume or run a schedule. The response is ScheduleControlled. It requires
// FeatureScheduleControl.
type ScheduleControl struct {
	ScheduleScope
	Name   string
	Action string // "pause", "resume" or "run"; only the last is not idempotent
}

func (*ScheduleControl) wireType() string { return "schedule_control" }

func (m *ScheduleControl) codeFields(c *coder) {
	m.codeScheduleScope(c)
	c.str("name", &m.Name)
	c.str("action", &m.Action)
}

// ScheduleControlled is the response to ScheduleControl.
type ScheduleControlled struct {
	Existed bool
	// TickMillis is the due time of the tick that "run" has written, and otherwise that of the next tick, or 0.
	TickMillis uint64
	// Shard and Offset are the position of the tick that "run" has written.
	Shard     uint32
	Offset    uint64
	RequestID uint64
}

func (*ScheduleControlled) wireType() string { return "schedule_controlled" }

func (m *ScheduleControlled) codeFields(c *coder) {
	c.boolean("existed", &m.Existed)
	numOmitZero(c, "tick_ms", &m.TickMillis)
	numOmitZero(c, "shard", &m.Shard)
	numOmitZero(c, "offset", &m.Offset)
	num(c, "request_id", &m.RequestID)
}

// ScheduleTopics is a request for the streams that may have schedules, and to which the client may subscribe. Any node
// serves it. The response is ScheduleTopicPage. It requires FeatureScheduleControl.
type ScheduleTopics struct {
	// From is the lowest name of a Kafka topic to list.
	From      string
	RequestID uint64
}

func (*ScheduleTopics) wireType() string { return "schedule_topics" }

func (m *ScheduleTopics) codeFields(c *coder) {
	c.strOmitZero("from", &m.From)
	num(c, "request_id", &m.RequestID)
}

// ScheduleTopicPage is the response to ScheduleTopics.
type ScheduleTopicPage struct {
	// Streams are sorted by their names as Kafka topics.
	Streams []ScheduledStream
	// Next is the From of the following page, which even an empty page can have.
	Next      string
	RequestID uint64
}

// ScheduledStream names a stream of the client's tenant.
type ScheduledStream struct{ Namespace, Stream string }

func (*ScheduleTopicPage) wireType() string { return "schedule_topic_page" }

func (m *ScheduleTopicPage) codeFields(c *coder) {
	list(c, "streams", &m.Streams, func(c *coder, s *ScheduledStream) {
		c.str("namespace", &s.Namespace)
		c.str("stream", &s.Stream)
	})
	c.strOmitZero("next", &m.Next)
	num(c, "request_id", &m.RequestID)
}
