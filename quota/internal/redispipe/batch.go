package redispipe

import (
	"errors"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// MaxBatch bounds the decisions in one script execution, which blocks Redis for about 0.2 ms.
const MaxBatch = 32

// FixedArgs is how many arguments a call of Decide has before its names: the time, the gateway, how many calls follow,
// and the call.
const FixedArgs = 4

// batch is the calls that one script execution serves. Decisions of one cluster in the same round trip are batched,
// because starting the script and loading and saving buckets is most of their cost.
type batch []*Call

// batchesOf groups calls into batches, keeping the order within each cluster.
func batchesOf(calls []*Call) []batch {
	runs := make([]batch, 0, len(calls))
	open := map[string]int{} // batches that may grow, by cluster
	for i, x := range calls {
		cluster := HashTag(x.Keys[0])
		if at, ok := open[cluster]; ok && runs[at].accepts(x) {
			runs[at] = append(runs[at], x)
			continue
		}
		open[cluster] = len(runs)
		runs = append(runs, calls[i:i+1:i+1])
	}
	return runs
}

// accepts reports whether the call can join the batch: both are decisions on the same buckets, without new names.
func (r batch) accepts(x *Call) bool {
	plain := func(x *Call) bool { return x.Script == Decide && len(x.Args) == FixedArgs }
	first := r[0]
	return len(r) < MaxBatch && plain(first) && plain(x) && first.Args[0] == x.Args[0] && slices.Equal(first.Keys, x.Keys)
}

// args returns the script arguments of the whole batch.
func (r batch) args() []any {
	if len(r) == 1 {
		return r[0].Args
	}
	args := append(make([]any, 0, FixedArgs-1+len(r)), r[0].Args[:FixedArgs-2]...)
	args = append(args, len(r))
	for _, x := range r {
		args = append(args, x.Args[FixedArgs-1])
	}
	return args
}

var errAnswers = errors.New("the decision script returned the wrong number of replies")

// distribute gives each call its part of the script's reply.
func (r batch) distribute(reply *redis.Cmd) error {
	if r[0].Script == Waitlist {
		r[0].Texts, r[0].Err = reply.StringSlice()
		return r[0].Err
	}
	if r[0].Script != Decide {
		r[0].Numbers, r[0].Err = reply.Int64Slice()
		return r[0].Err
	}
	texts, err := reply.StringSlice()
	if err == nil && len(texts) != len(r) {
		err = errAnswers
	}
	if err != nil {
		return err
	}
	for i, x := range r {
		x.Packed, x.Err = Packed(texts[i]), nil
	}
	return nil
}

// HashTag is the part of a key by which Redis places it.
func HashTag(key string) string {
	_, tag, _ := strings.Cut(key, "{")
	tag, _, _ = strings.Cut(tag, "}")
	return tag
}
