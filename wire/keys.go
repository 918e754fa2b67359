package wire

import (
	"errors"
	"slices"
	"strings"
)

// keySet lists the keys of one kind of JSON object and says what happens to all others.
//
// A variant is a key that differs from a known one only in letter case or underscores. It is read as that key unless the
// exact key is present too.
type keySet struct {
	names   []string // at most 64
	lenient bool     // the strings of unknown members need not be valid Unicode
	closed  string   // if set, unknown keys are refused, and this names the object in the error
	exact   bool     // a closed set refuses variants too
	quiet   []string // unknown keys that get no warning
	guard   *guard   // finds the unknown keys that are refused; may be nil

	repeatable []string // the names that an object may have twice
}

// seen is a set of keys, by their index in a keySet.
type seen uint64

// add records a key that keys knows, and refuses its second occurrence. keys may be nil.
func (s *seen) add(keys *keySet, key []byte) error {
	if keys == nil {
		return nil
	}
	i := indexOf(keys.names, key)
	if i < 0 {
		return nil
	}
	if *s&(1<<i) != 0 && indexOf(keys.repeatable, key) < 0 {
		return bad("duplicate key %q", key)
	}
	*s |= 1 << i
	return nil
}

func keysOf(names ...string) *keySet { return &keySet{names: names} }

func lenientKeys(names ...string) *keySet { return &keySet{names: names, lenient: true} }

func closedKeys(what string, names ...string) *keySet {
	return &keySet{names: names, closed: what, exact: true}
}

func closedKeysWithVariants(what string, names ...string) *keySet {
	return &keySet{names: names, closed: what}
}

// ignoring names keys that correct requests have, mostly those of Queen's SDKs, and that need no reading.
func (k *keySet) ignoring(names ...string) *keySet {
	k.quiet = names
	return k
}

// guarded refuses the unknown keys that are known mistakes. It is for the objects that decide which job runs, when or how often.
func (k *keySet) guarded() *keySet {
	k.guard = newGuard(k.names)
	return k
}

// refuseKey does not quote the key: a 4xx must be free of the words that SDKs search for.
func (k *keySet) refuseKey(what string) error {
	last := len(k.names) - 1
	list := k.names[last]
	if last > 0 {
		list = strings.Join(k.names[:last], ", ") + " and " + list
	}
	return bad("%s has a key that is not known; its keys are %s", what, list)
}

// errUnknownKey is returned by the callback of scanner.object for a key it does not know, with the value unread.
var errUnknownKey = errors.New("unknown key")

// strayKeys says which keys of an object need another pass over it.
type strayKeys uint8

const (
	strayVariant strayKeys = 1 << iota
	strayMistake           // harmless or not, depending on the other keys
)

// unknown consumes the value of a key that is not exactly a known one.
func (s *scanner) unknown(keys *keySet, key []byte, depth int) (stray strayKeys, err error) {
	variant := variantOf(keys.names, key) >= 0
	if keys.closed != "" && (keys.exact || !variant) {
		return 0, keys.refuseKey(keys.closed)
	}
	switch k, _ := s.peek(); {
	case variant:
		return strayVariant, s.ignore(depth)
	case k == kindNull, variantOf(keys.quiet, key) >= 0: // null asks for nothing
	case keys.guard.match(key) != nil:
		stray = strayMistake
	default:
		s.parser.unknown("field", key, keys.names)
	}
	if keys.lenient {
		return stray, s.ignore(depth)
	}
	_, err = s.skip(depth)
	return stray, err
}

// checkStrayKeys handles the stray keys of the object at start, which the scanner has just left.
func (s *scanner) checkStrayKeys(stray strayKeys, start int, keys *keySet, depth int, each func(key []byte) error) error {
	if stray&strayMistake != 0 {
		if err := s.refuseMistakes(start, keys, depth); err != nil {
			return err
		}
	}
	if stray&strayVariant != 0 {
		return s.variants(start, keys, depth, each)
	}
	return nil
}

// variants goes through the object at start again and passes each the variants whose exact key is absent.
func (s *scanner) variants(start int, keys *keySet, depth int, each func(key []byte) error) error {
	var exact, repeated seen
	var valueAt, exactAt [64]int
	s.i = start
	err := s.object(nil, depth, func(key []byte) error {
		switch i := variantOf(keys.names, key); {
		case i < 0:
		case keys.names[i] == string(key):
			exact |= 1 << i
			exactAt[i] = s.i
		case valueAt[i] != 0:
			repeated |= 1 << i
		default:
			valueAt[i] = s.i
		}
		return s.ignore(depth)
	})
	if err != nil {
		return err
	}
	end := s.i
	for i, name := range keys.names {
		if valueAt[i] == 0 {
			continue
		}
		if exact&(1<<i) != 0 {
			if keys.guard != nil && slices.Contains(decisiveKeys, name) && s.contradicts(valueAt[i], exactAt[i], depth) {
				return bad("%s is also given in another spelling, with another value; send one of them", name)
			}
			s.parser.warnAbout("another spelling of the field", []byte(name), func(string) string { return "is ignored" })
			continue
		}
		if repeated&(1<<i) != 0 {
			return bad("duplicate key %q in other spellings", name)
		}
		s.i = valueAt[i]
		if err := each([]byte(name)); err != nil {
			return err
		}
	}
	s.i = end
	return nil
}

// contradicts reports whether the value at the first position is neither null nor the same as that at the second.
func (s *scanner) contradicts(first, second, depth int) bool {
	valueAt := func(at int) string {
		value, _ := (&scanner{b: s.b, i: at}).ignoredValue(depth) // it has been scanned before
		return string(value)
	}
	value := valueAt(first)
	return value != "null" && value != valueAt(second)
}

// indexOf returns the index of the name that key equals, or -1.
func indexOf(names []string, key []byte) int {
	return slices.IndexFunc(names, func(name string) bool { return name == string(key) })
}

// variantOf returns the index of the name that key equals apart from ASCII letter case and underscores, or -1.
func variantOf[T string | []byte](names []string, key T) int {
	return slices.IndexFunc(names, func(name string) bool {
		for i := range len(key) {
			if key[i] == '_' {
				continue
			}
			name = strings.TrimLeft(name, "_")
			if name == "" || lowerASCII(name[0]) != lowerASCII(key[i]) {
				return false
			}
			name = name[1:]
		}
		return name == ""
	})
}

func lowerASCII(c byte) byte {
	if c >= 'A' && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}
