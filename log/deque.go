package log

// deque is a double-ended queue backed by a growable ring buffer.
type deque[T any] struct {
	ring []T
	head int
	n    int
}

func (d *deque[T]) len() int { return d.n }

func (d *deque[T]) at(i int) *T { return &d.ring[(d.head+i)&(len(d.ring)-1)] }

func (d *deque[T]) push(v T) {
	if d.n == len(d.ring) {
		grown := make([]T, max(2, 2*len(d.ring))) // a power of two, for the mask in at
		for i := range d.n {
			grown[i] = *d.at(i)
		}
		d.ring, d.head = grown, 0
	}
	d.n++
	*d.at(d.n - 1) = v
}

func (d *deque[T]) pop() T {
	var zero T
	v := *d.at(0)
	*d.at(0) = zero
	d.head = (d.head + 1) & (len(d.ring) - 1)
	d.n--
	d.shrink()
	return v
}

func (d *deque[T]) popBack() T {
	var zero T
	v := *d.at(d.n - 1)
	*d.at(d.n - 1) = zero
	d.n--
	d.shrink()
	return v
}

// shrink frees the ring buffer if the deque is empty and has grown beyond its initial size.
func (d *deque[T]) shrink() {
	if d.n == 0 && len(d.ring) > 2 {
		d.ring, d.head = nil, 0
	}
}
