package lab

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
)

// descriptors counts the open files of a process and lists them by kind, as in "20 tcp to br1, 3 tcp listener".
func (l *Lab) descriptors(pid int) (count int, list string) {
	dir := fmt.Sprintf("/proc/%d/fd/", pid)
	fds, _ := os.ReadDir(dir) // a process that is gone has none
	sockets := l.sockets(pid)
	kinds := map[string]int{}
	for _, fd := range fds {
		kind, err := os.Readlink(dir + fd.Name())
		if err != nil {
			continue // closed meanwhile
		}
		if name, ok := sockets[kind]; ok {
			kind = name
		} else if strings.HasPrefix(kind, "socket:") {
			kind = "socket (reset, or not TCP)"
		}
		kinds[strings.TrimPrefix(kind, l.dir+"/")]++
		count++
	}
	var parts []string
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		parts = append(parts, fmt.Sprint(kinds[kind], " ", kind))
	}
	return count, strings.Join(parts, ", ")
}

// pooled counts the idle gateway-to-broker connections and streams of which the named process holds one end. A metric that
// cannot be read counts as none.
func (l *Lab) pooled(ctx context.Context, process string) (connections, streams int) {
	for _, g := range l.Gateways {
		for _, b := range l.Brokers {
			if process != g.Name && process != b.Name {
				continue
			}
			text, _ := g.Metrics(ctx)
			idle := func(kind string) int {
				n, _ := gauge(text, fmt.Sprintf("queengate_proxy_broker_idle_%s{broker=%q,cell=%q}", kind, b.Gate.Addr(), CellName))
				return int(n)
			}
			connections, streams = connections+idle("connections"), streams+idle("streams")
		}
	}
	return connections, streams
}

// sockets describes TCP sockets by the text that their descriptors link to.
func (l *Lab) sockets(pid int) map[string]string {
	const closeWait, listen = "08", "0A"
	peers := l.peers()
	table, _ := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", pid)) // without it sockets stay unnamed
	sockets := map[string]string{}
	for line := range strings.Lines(string(table)) {
		f := strings.Fields(line)
		if len(f) < 10 {
			continue
		}
		remote, state, inode := f[2], f[3], f[9]
		port, _ := strconv.ParseInt(remote[strings.IndexByte(remote, ':')+1:], 16, 32) // 0 in the heading
		name := "tcp from a client"
		if peer, ok := peers[int(port)]; ok {
			name = "tcp to " + peer
		}
		switch state {
		case listen:
			name = "tcp listener"
		case closeWait:
			name += " (closed by the peer)"
		}
		sockets["socket:["+inode+"]"] = name
	}
	return sockets
}

// peers names the ports that gateways and brokers connect to.
func (l *Lab) peers() map[int]string {
	peers := map[int]string{}
	add := func(name string, links ...*Link) {
		for _, link := range links {
			if link != nil {
				peers[link.Port()] = name
			}
		}
	}
	for _, g := range l.Gateways {
		add("PostgreSQL", g.Control...)
		add("Redis", g.Redis)
	}
	for _, b := range l.Brokers {
		add("PostgreSQL", b.PG...)
		add("the mesh", b.Mesh...)
		add(b.Name, b.Gate)
	}
	return peers
}
