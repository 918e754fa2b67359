package pg

import "strings"

// BadData reports that a statement failed because of a value, as with an overflow or a violated constraint. Repeating it would
// fail again, but it can succeed for other rows.
func BadData(err error) bool {
	state := State(err)
	return strings.HasPrefix(state, "22") || strings.HasPrefix(state, "23")
}

// Isolate calls try with all items. While that fails with BadData, it tries each half, and reports the single items that fail
// to skip. It stops at any other error. A try that fails must change nothing.
func Isolate[T any](items []T, try func([]T) error, skip func(T, error)) error {
	switch err := try(items); {
	case !BadData(err) || len(items) == 0:
		return err
	case len(items) == 1:
		skip(items[0], err)
		return nil
	}
	half := len(items) / 2
	if err := Isolate(items[:half], try, skip); err != nil {
		return err
	}
	return Isolate(items[half:], try, skip)
}
