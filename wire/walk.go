package wire

// WalkResponse reads a JSON object in one pass, and calls each with the JSON text of every member. A member that is an array
// must hold objects; each is then called for their members instead, with the array's name and the object's index. list is
// empty otherwise. The slices may alias body. Invalid UTF-8 and nesting beyond [MaxNesting] are errors.
func WalkResponse(body []byte, each func(list string, index int, key, value []byte) error) error {
	s := newScanner(body)
	member := func(list string, index int, key []byte) error {
		value, err := s.skip(0)
		if err != nil {
			return err
		}
		return each(list, index, key, value)
	}
	err := s.object(nil, 1, func(key []byte) error {
		if k, err := s.peek(); err != nil || k != kindArray {
			return member("", 0, key)
		}
		list := string(key)
		return s.array(func(i int) error {
			return s.object(nil, 1, func(key []byte) error { return member(list, i, key) })
		})
	})
	if err != nil {
		return err
	}
	return s.end()
}
