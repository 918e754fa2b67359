package wire

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// SettingsVersion returns the version of a queue's or schedule's settings: a hash that is never 0, and that JavaScript
// holds exactly. A hash needs no column, so it also notices writes by servers that know no versions.
func SettingsVersion(settings ...any) int64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%#v", settings))
	return int64(binary.BigEndian.Uint64(sum[:])>>12) + 1
}

// CheckExpect checks the member expect of a write that would take a resource from the version current to next. Version 0
// stands for a resource that does not exist. A write that changes nothing passes, so that it is safe to repeat.
func CheckExpect(expect *int64, current, next int64, resource string) error {
	switch {
	case expect == nil || *expect == current || current == next:
		return nil
	case *expect == 0:
		return Errorf(PreconditionFailed, "the %s already exists; choose another name, or leave out expect to change it", resource)
	case current == 0:
		return Errorf(PreconditionFailed, "the %s no longer exists", resource)
	}
	return Errorf(PreconditionFailed, "the %s has changed since it was read; read it again for its current version", resource)
}

// expect consumes the version that a write expects. null sets no condition.
func (s *scanner) expect() (*int64, error) {
	version, err := s.size("expect", -1)
	if err != nil || version < 0 {
		return nil, err
	}
	return &version, nil
}
