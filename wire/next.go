package wire

import (
	"bytes"
	"slices"
)

// NextPop is a pop that an ack or a transaction asks for in its query, with next=true.
// See docs/design/delivery.md.
type NextPop struct {
	Route  *Route // of the equivalent pop
	Params Params
	Query  PopQuery
}

// nextQuery lists the query parameters of the routes that take a NextPop.
var nextQuery = slices.Concat(
	[]queryParam{{name: "next", kind: "boolean", def: false}},
	[]queryParam{{name: "queue", kind: "string"}, {name: "partition", kind: "string"}, {name: "namespace", kind: "string"}, {name: "task", kind: "string"}},
	slices.DeleteFunc(slices.Clone(popQuery), func(p queryParam) bool { return p.name == "autoAck" }),
)

// ParseNextPop parses the raw query of an ack or a transaction. It returns nil if the query asks for no pop. Every
// failure is InvalidRequest.
func ParseNextPop(query []byte) (*NextPop, error) {
	if !bytes.HasPrefix(query, []byte("next=")) && !bytes.Contains(query, []byte("&next=")) {
		return nil, nil
	}
	n, asked := new(NextPop), false
	var found [3]queryValue
	err := scanQuery(query, []string{"next", "queue", "partition"}, found[:], false, func(key, value string) (err error) {
		switch {
		case key == "next":
			asked, err = queryBool(key, value)
			return err
		case value == "":
			return Errorf(InvalidRequest, "%s must not be empty", key)
		case key == "queue":
			n.Params[0] = value
		default:
			n.Params[1] = value
		}
		return queryName(key, value)
	})
	if err != nil || !asked {
		return nil, err
	}
	if n.Query, err = ParsePopQuery(query); err != nil {
		return nil, err
	}
	switch queue, partition := n.Params[0], n.Params[1]; {
	case n.Query.AutoAck:
		return nil, Errorf(InvalidRequest, "next cannot be combined with autoAck: a retry would lose messages")
	case queue != "" && partition != "":
		n.Route = &specs[OpPopPartition].Route
	case queue != "":
		n.Route = &specs[OpPop].Route
	case partition == "" && (n.Query.Namespace != "" || n.Query.Task != ""):
		n.Route = &specs[OpPopDiscover].Route
	default:
		return nil, Errorf(InvalidRequest, "next needs a queue, or else a namespace or task and no partition")
	}
	return n, nil
}

// AppendQuery appends the query that asks for n, without the question mark. It does not read Route.
func (n *NextPop) AppendQuery(dst []byte) []byte {
	a := paramAppender{dst: dst}
	a.flag("next", true)
	a.text("queue", n.Params[0])
	a.text("partition", n.Params[1])
	return bytes.TrimSuffix(n.Query.AppendQuery(append(a.dst, '&')), []byte("&"))
}

// MaxWaitingResult is the longest result of an ack or a transaction, in bytes, that is kept while its NextPop waits.
// With a longer one, the pop does not wait.
const MaxWaitingResult = 16 << 10

// NextPrefix starts a response that includes a NextPop. The result of the ack or transaction follows, and then the
// members of the pop's response.
const NextPrefix = `{"result":`

// AppendNextResponse appends such a response. pop appends the pop's JSON object; nil stands for a pop that got 204.
func AppendNextResponse(dst, result []byte, pop func(dst []byte) []byte) []byte {
	dst = append(append(dst, NextPrefix...), result...)
	if pop == nil {
		return append(dst, `,"success":true,"messages":[]}`...)
	}
	brace := len(dst)
	dst = pop(dst)
	dst[brace] = ','
	return dst
}
