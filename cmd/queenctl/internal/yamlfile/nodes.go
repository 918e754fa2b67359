package yamlfile

import (
	"cmp"
	"fmt"

	"go.yaml.in/yaml/v3"

	"github.com/queengate/queengate/internal/settings/parse"
)

const (
	// maxAliasBytes limits what the aliases of a file may add to it.
	maxAliasBytes = 16 << 20
	// nodeBytes is added to the text of each node, so that empty ones count too.
	nodeBytes = 8
	// maxFields limits one mapping, because the YAML library compares each of its keys with all others.
	maxFields = 10_000
)

// checker finds repeated keys, oversized mappings, and aliases that expand endlessly or too far. It visits each node once.
type checker struct {
	sizes map[*yaml.Node]int // of the anchored nodes that have ended, with their aliases expanded
	added int
}

func checkNodes(documents []*yaml.Node) error {
	_, err := (&checker{sizes: map[*yaml.Node]int{}}).measure(&yaml.Node{Content: documents})
	return err
}

func (c *checker) measure(n *yaml.Node) (int, error) {
	if n.Alias != nil {
		size, ended := c.sizes[n.Alias]
		if !ended {
			return 0, fmt.Errorf("line %d: anchor %s contains itself", n.Line, n.Value)
		}
		if c.added += size; c.added > maxAliasBytes {
			return 0, fmt.Errorf("line %d: the aliases of the file expand to more than %s", n.Line, parse.FormatBytes(maxAliasBytes))
		}
		return size, nil
	}
	if n.Kind == yaml.MappingNode && len(n.Content) > 2*maxFields {
		return 0, fmt.Errorf("line %d: a mapping has more than %d fields; put many anchors into a list", n.Line, maxFields)
	}
	total, keyLines := nodeBytes+len(n.Value), map[string]int{}
	for i, child := range n.Content {
		if key := cmp.Or(child.Alias, child); n.Kind == yaml.MappingNode && i%2 == 0 && key.Kind == yaml.ScalarNode {
			if first, twice := keyLines[key.Value]; twice {
				return 0, fmt.Errorf("line %d: mapping key %q already defined at line %d", child.Line, key.Value, first)
			}
			keyLines[key.Value] = child.Line
		}
		size, err := c.measure(child)
		if err != nil {
			return 0, err
		}
		total += size
	}
	if n.Anchor != "" {
		c.sizes[n] = total
	}
	return total, nil
}
