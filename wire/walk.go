package wire

// WalkResponse reads a JSON object in one pass, and calls each with the JSON text of every member. A member that is an array
// must hold objects; each is then called for their members instead, with the array's name and the object's index. list is
// empty otherwise. The slices may alias body. Invalid UTF-8 and nesting beyond [MaxNesting] are errors.
func WalkResponse(body []byte, each func(list string, index int, key, value []byte) error) error {
	s := newScanner(body)
	err := s.object(nil, 1, func(key []byte) error {
		if k, err := s.peek(); err == nil && k == kindArray {
			return s.walkList(string(key), each)
		}
		value, err := s.skip(0)
		if err != nil {
			return err
		}
		return each("", 0, key, value)
	})
	if err != nil {
		return err
	}
	return s.end()
}

// WalkList is [WalkResponse] for a body that is an array of objects.
func WalkList(body []byte, each func(index int, key, value []byte) error) error {
	s := newScanner(body)
	err := s.walkList("", func(_ string, index int, key, value []byte) error { return each(index, key, value) })
	if err != nil {
		return err
	}
	return s.end()
}

// IsCompact reports whether text is one JSON value that a server accepts, with no white space outside its strings.
func IsCompact(text []byte) bool {
	s := scanner{b: text}
	_, err := s.skip(0)
	return err == nil && s.end() == nil && !s.spaced
}

func (s *scanner) walkList(list string, each func(list string, index int, key, value []byte) error) error {
	return s.array(func(index int) error {
		return s.object(nil, 1, func(key []byte) error {
			value, err := s.skip(0)
			if err != nil {
				return err
			}
			return each(list, index, key, value)
		})
	})
}
