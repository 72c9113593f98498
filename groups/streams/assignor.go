package streams

import (
	"cmp"
	"container/heap"
	"slices"
	"sort"
)

// Assignor is Kafka's name for the only assignor.
const Assignor = "sticky"

// share is a member's part of the assignment that is being computed.
type share struct {
	member  *Member
	process *process
	index   int // in process.shares
	target  []Task
}

// process groups the members that have one state directory.
type process struct {
	rank   int      // breaks ties
	shares []*share // the least loaded first
	tasks  int
}

// add gives t to s, which is one of p's shares.
func (p *process) add(s *share, t Task) {
	// Swapping s with the last share of its load keeps the order.
	last := p.shares[sort.Search(len(p.shares), func(i int) bool { return len(p.shares[i].target) > len(s.target) })-1]
	s.index, last.index = last.index, s.index
	p.shares[s.index], p.shares[last.index] = s, last
	s.target = append(s.target, t)
	p.tasks++
}

// processHeap has the process with the fewest tasks per member on top.
type processHeap []*process

func (h processHeap) Len() int      { return len(h) }
func (h processHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *processHeap) Push(p any)   { *h = append(*h, p.(*process)) }

func (h processHeap) Less(i, j int) bool {
	a, b := h[i], h[j]
	return cmp.Or(cmp.Compare(a.tasks*len(b.shares), b.tasks*len(a.shares)), a.rank-b.rank) < 0
}

func (h *processHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// claimKind is a reason to place a task in a process. A lower one is stronger.
type claimKind int

const (
	isActive   claimKind = iota // in the member's target
	stillRuns                   // the member has not released it yet
	hasStandby                  // in its target, or not released yet
	hasOnDisk                   // it has reported an offset
)

type claim struct {
	share  *share
	kind   claimKind
	offset int64
}

// plan is an assignment that is being computed.
type plan struct {
	shares    []*share
	processes []*process
	claims    map[Task][]claim    // by active task, the strongest first
	placed    map[Task][]*process // by active task

	// Each member may have quota tasks, and spare members one more. These add up to the tasks, which keeps the balance.
	quota, spare int
}

// assign computes the members' new targets, which are empty unless l is ready. It is deterministic.
func assign(l *layout, members []*Member, standbys int) []*share {
	p := newPlan(members)
	if !l.ready() {
		return p.shares
	}
	var stateful, stateless []Task
	for i, n := range l.tasks {
		list := &stateless
		if l.isStateful(int32(i)) {
			list = &stateful
		}
		for partition := range int32(n) {
			*list = append(*list, Task{Subtopology: int32(i), Partition: partition})
		}
	}
	// Stateful tasks are the expensive ones, so they are balanced on their own first (KAFKA-21060).
	p.placeActive(stateful)
	p.placeActive(stateless)
	p.placeStandbys(stateful, min(standbys, len(p.processes)-1))
	return p.shares
}

func newPlan(members []*Member) *plan {
	p := &plan{claims: map[Task][]claim{}, placed: map[Task][]*process{}}
	byID := map[string]*process{}
	for _, m := range members {
		if byID[m.ProcessID] == nil {
			byID[m.ProcessID] = &process{rank: len(p.processes)}
			p.processes = append(p.processes, byID[m.ProcessID])
		}
		s := &share{member: m, process: byID[m.ProcessID], index: len(byID[m.ProcessID].shares)}
		s.process.shares, p.shares = append(s.process.shares, s), append(p.shares, s)
		claimAll := func(tasks Tasks, ifActive claimKind) {
			for _, t := range tasks {
				kind := ifActive
				if t.Standby {
					kind = hasStandby
				}
				p.claims[t.active()] = append(p.claims[t.active()], claim{s, kind, m.offsets[t.active()]})
			}
		}
		claimAll(m.Target, isActive)
		claimAll(m.Assigned.With(m.Revoking).Without(m.Target), stillRuns)
		for t, offset := range m.offsets {
			p.claims[t] = append(p.claims[t], claim{s, hasOnDisk, offset})
		}
	}
	for _, claims := range p.claims {
		slices.SortStableFunc(claims, func(a, b claim) int {
			return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(b.offset, a.offset))
		})
	}
	return p
}

// setQuota prepares the placement of the given number of further tasks.
func (p *plan) setQuota(tasks int) {
	for _, process := range p.processes {
		tasks += process.tasks
	}
	p.quota, p.spare = tasks/len(p.shares), tasks%len(p.shares)
	for _, s := range p.shares {
		if len(s.target) > p.quota {
			p.spare--
		}
	}
}

func (p *plan) hasCapacity(s *share) bool {
	return len(s.target) < p.quota || len(s.target) == p.quota && p.spare > 0
}

func (p *plan) place(s *share, t Task) {
	if len(s.target) == p.quota {
		p.spare--
	}
	s.process.add(s, t)
	p.placed[t.active()] = append(p.placed[t.active()], s.process)
}

// placeByClaim places t with the strongest claim that the quota allows, and reports whether there is one. If the
// claim's member is full, another thread of its process can use the same state.
func (p *plan) placeByClaim(t Task) bool {
	for _, c := range p.claims[t.active()] {
		if slices.Contains(p.placed[t.active()], c.share.process) {
			continue
		}
		for _, s := range []*share{c.share, c.share.process.shares[0]} {
			if p.hasCapacity(s) {
				p.place(s, t)
				return true
			}
		}
	}
	return false
}

func (p *plan) placeActive(tasks []Task) {
	p.setQuota(len(tasks))
	for _, o := range p.owned(tasks) {
		if p.hasCapacity(o.owner) {
			p.place(o.owner, o.task)
		}
	}
	var rest []Task
	for _, t := range tasks {
		if len(p.placed[t]) == 0 && !p.placeByClaim(t) {
			rest = append(rest, t)
		}
	}
	open := processHeap(slices.Clone(p.processes))
	heap.Init(&open)
	for _, t := range rest {
		// The quotas add up to the number of tasks, so some process has capacity.
		for !p.hasCapacity(open[0].shares[0]) {
			heap.Pop(&open)
		}
		p.place(open[0].shares[0], t)
		heap.Fix(&open, 0)
	}
}

// ownedTask is a task with the member whose target had it.
type ownedTask struct {
	task  Task
	owner *share
	// elsewhere is 1 if another process has some of its state.
	elsewhere int
	since     uint32 // the epoch in which the owner received it; the highest value if it has not
}

// owned returns those of tasks that have an owner, in the order in which an owner above its quota keeps them. It gives
// up first what is cheap to move, and then what it has received last. An instance that returns with its state therefore
// gets its own tasks back.
func (p *plan) owned(tasks []Task) (list []ownedTask) {
	for _, t := range tasks {
		claims := p.claims[t]
		if len(claims) == 0 || claims[0].kind != isActive {
			continue
		}
		o := ownedTask{task: t, owner: claims[0].share, since: ^uint32(0)}
		if epoch, held := o.owner.member.Acquired[t]; held {
			o.since = uint32(epoch)
		}
		if slices.ContainsFunc(claims, func(c claim) bool { return c.share.process != o.owner.process }) {
			o.elsewhere = 1
		}
		list = append(list, o)
	}
	// Ordering by partition leaves each owner some tasks of every subtopology.
	slices.SortStableFunc(list, func(a, b ownedTask) int {
		return cmp.Or(a.elsewhere-b.elsewhere, cmp.Compare(a.since, b.since), cmp.Compare(a.task.Partition, b.task.Partition))
	})
	return list
}

// placeStandbys gives each task n standbys in other processes, of which there are enough.
func (p *plan) placeStandbys(tasks []Task, n int) {
	p.setQuota(n * len(tasks))
	for _, t := range tasks {
		for len(p.placed[t]) <= n {
			if !p.placeByClaim(t.standby()) {
				break
			}
		}
	}
	// The rest ignore the quota, because the processes with capacity may all have the task already.
	open := processHeap(slices.Clone(p.processes))
	heap.Init(&open)
	for _, t := range tasks {
		var visited []*process
		for len(p.placed[t]) <= n {
			next := heap.Pop(&open).(*process)
			if !slices.Contains(p.placed[t], next) {
				p.place(next.shares[0], t.standby())
			}
			visited = append(visited, next)
		}
		for _, process := range visited {
			heap.Push(&open, process)
		}
	}
}
