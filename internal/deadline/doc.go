// Package deadline provides an intrusive priority queue of elements ordered by deadline.
//
// Each element embeds an [Entry], so queue operations do not allocate once the queue has grown to its working size.
// A queue has no lock, clock or timer. Its owner synchronizes access, sets one timer from [Queue.Next] and calls
// [Queue.PopExpired] when the timer fires.
package deadline
