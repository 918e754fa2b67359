package main

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	texts "text/template"
	"time"

	"github.com/queengate/queengate/internal/testkit"
	"github.com/queengate/queengate/internal/testkit/launch"
)

// errNotInstalled is about a program that others made: cases that need it are left out.
var errNotInstalled = errors.New("is not installed")

// program finds one, also where the path of an ordinary user does not lead.
func program(name string) (string, error) {
	for _, at := range []string{name, "/usr/sbin/" + name, "/usr/local/sbin/" + name} {
		if path, err := exec.LookPath(at); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s %w", name, errNotInstalled)
}

// rival is another proxy, configured to do as much of the gateway's work as it can.
type rival struct {
	name    string   // of its program
	files   []string // templates in the folder rivals; the first is its configuration
	args    func(config, dir string) []string
	version []string // arguments that print it
	workers int      // processes that its first one starts
}

//go:embed rivals/*.tmpl
var rivalFiles embed.FS

var rivals = map[string]*rival{
	"nginx": {
		name: "nginx", files: []string{"nginx.conf", "gate.lua"}, version: []string{"-v"}, workers: runtime.NumCPU(),
		args: func(config, dir string) []string { return []string{"-e", "stderr", "-p", dir, "-c", config} },
	},
	"haproxy": {
		name: "haproxy", files: []string{"haproxy.cfg", "tenants.map", "rates.map"}, version: []string{"-v"},
		args: func(config, _ string) []string { return []string{"-db", "-f", config} },
	},
	"envoy": {
		name: "envoy", files: []string{"envoy.yaml"}, version: []string{"--version"},
		args: func(config, _ string) []string {
			return []string{"-c", config, "--concurrency", strconv.Itoa(runtime.NumCPU()), "--disable-hot-restart", "-l", "error"}
		},
	},
}

// luaFolder holds nginx's Lua module and its libraries. rivals/unpack-lua.sh fills it.
const luaFolder = "bin/nginx-lua"

// findLua returns the absolute path of luaFolder, and the folder of the shared libraries in it.
func findLua() (root, libraries string, err error) {
	if root, err = filepath.Abs(luaFolder); err != nil {
		return "", "", err
	}
	found, _ := filepath.Glob(root + "/usr/lib/*/libluajit-5.1.so.2") // the pattern is valid
	if len(found) == 0 {
		return "", "", fmt.Errorf("nginx's Lua module %w", errNotInstalled)
	}
	return root, filepath.Dir(found[0]), nil
}

// front holds the values of a rival's templates.
type front struct {
	Addr, Host, Port string // where it listens
	Upstream         string // host:port
	Cert, Key        string // files
	Dir              string // of its own
	Threads          int
	Clients          int  // it must take
	Files            int  // and for them open
	Root             bool // it is started as root
	Domains          []customDomain

	Issuer, Audience string
	PublicKey, JWKS  string // the issuer's key in both forms
	Tenants          []frontTenant
	BodyLimit        int

	Redis             string // socket; "": limits are kept in memory
	Exact             bool   // every request asks Redis
	Lua, LuaLibraries string // see findLua
}

// frontTenant is a tenant with its plan.
type frontTenant struct {
	Number           int // from 1
	Slug, Plan       string
	PerMinute, Burst int
}

// A rival takes more clients than any case has, each of which may have a connection to the upstream.
const (
	frontClients = 5_000
	frontFiles   = 2*frontClients + 1000
)

// start has the rival listen on a free address and returns it. Whether it serves, the caller finds out.
func (r *rival) start(f front) (c *child, addr string, err error) {
	bin, err := program(r.name)
	if err != nil {
		return nil, "", err
	}
	if r.name == "nginx" {
		if f.Lua, f.LuaLibraries, err = findLua(); err != nil {
			return nil, "", err
		}
	}
	if f.Addr, err = freeAddress(); err != nil {
		return nil, "", err
	}
	if f.Host, f.Port, err = net.SplitHostPort(f.Addr); err != nil {
		return nil, "", err
	}
	if f.Dir, err = os.MkdirTemp("", "queengate-bench-"+r.name+"-"); err != nil {
		return nil, "", err
	}
	f.Threads, f.Clients, f.Files, f.Root = runtime.NumCPU(), frontClients, frontFiles, os.Geteuid() == 0
	if err := r.configure(&f); err != nil {
		return nil, "", errors.Join(err, os.RemoveAll(f.Dir))
	}
	cmd := exec.Command(bin, r.args(filepath.Join(f.Dir, r.files[0]), f.Dir)...)
	cmd.Dir = f.Dir
	cmd.Env = append(os.Environ(), "HOME="+f.Dir, "LD_LIBRARY_PATH="+f.LuaLibraries)
	if c, err = startChild(cmd, f.Dir); err != nil {
		return nil, "", errors.Join(err, os.RemoveAll(f.Dir))
	}
	return c, f.Addr, nil
}

// configure writes the rival's files into its folder. HAProxy needs the certificate and its key in one.
func (r *rival) configure(f *front) error {
	files := map[string][]byte{"issuer.pem": []byte(f.PublicKey)}
	for _, file := range []string{f.Cert, f.Key} {
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		files["bundle.pem"] = append(files["bundle.pem"], text...)
	}
	for _, name := range r.files {
		var text bytes.Buffer
		if err := texts.Must(texts.ParseFS(rivalFiles, "rivals/"+name+".tmpl")).Execute(&text, f); err != nil {
			return err
		}
		files[name] = text.Bytes()
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(f.Dir, name), text, 0o600); err != nil {
			return err
		}
	}
	return nil
}

var versionNumber = regexp.MustCompile(`\d+\.\d+\.\d+`)

// release returns the rival's name and version, or "" if it is not installed.
func (r *rival) release() string {
	bin, err := program(r.name)
	if err != nil {
		return ""
	}
	out, err := exec.Command(bin, r.version...).CombinedOutput()
	if err != nil {
		return ""
	}
	return r.name + " " + string(versionNumber.Find(out))
}

// child is a process that the bench started, with its children.
type child struct {
	cmd    *exec.Cmd
	stderr bytes.Buffer
	ended  chan struct{}
	dir    string // removed at its end; "": none
}

func startChild(cmd *exec.Cmd, dir string) (*child, error) {
	c := &child{cmd: cmd, ended: make(chan struct{}), dir: dir}
	cmd.Stderr = io.MultiWriter(&c.stderr, launch.WatchLog(filepath.Base(cmd.Path)))
	cmd.SysProcAttr = testkit.StopWithParent(syscall.SIGTERM)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = cmd.Wait() // how it ends does not matter, only whether it does so too early
		close(c.ended)
	}()
	return c, nil
}

func (c *child) pid() int { return c.cmd.Process.Pid }

// stop ends the process, with force when it does not do so by itself.
func (c *child) stop() error {
	err := c.cmd.Process.Signal(syscall.SIGTERM)
	if errors.Is(err, os.ErrProcessDone) {
		err = fmt.Errorf("%s has ended by itself\n%s", filepath.Base(c.cmd.Path), c.stderr.String())
	}
	select {
	case <-c.ended:
	case <-time.After(10 * time.Second):
		err = errors.Join(err, c.cmd.Process.Kill())
		<-c.ended
	}
	if c.dir != "" {
		err = errors.Join(err, os.RemoveAll(c.dir))
	}
	return err
}

// family returns a process and those that it and its children have started.
func family(pid int) []int {
	parents := map[int][]int{}
	eachProcess(func(pid int, f []string) {
		parent, _ := strconv.Atoi(f[1])
		parents[parent] = append(parents[parent], pid)
	})
	all := []int{pid}
	for i := 0; i < len(all); i++ {
		all = append(all, parents[all[i]]...)
	}
	return all
}

// privateMemory returns the bytes that processes have each for themselves.
func privateMemory(pids []int) (sum float64, err error) {
	for _, pid := range pids {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(string(text)) {
			f := strings.Fields(line)
			if strings.HasPrefix(line, "Private_Clean:") || strings.HasPrefix(line, "Private_Dirty:") {
				kb, err := strconv.ParseFloat(f[1], 64)
				if err != nil {
					return 0, err
				}
				sum += kb * 1024
			}
		}
	}
	return sum, nil
}

// reached waits until a child listens.
func reached(ctx context.Context, c *child, network, addr string) error {
	for deadline := time.Now().Add(10 * time.Second); ; {
		conn, err := net.Dial(network, addr)
		if err == nil {
			return conn.Close()
		}
		select {
		case <-c.ended:
			return fmt.Errorf("%s has ended by itself\n%s", filepath.Base(c.cmd.Path), c.stderr.String())
		default:
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%s: %w", filepath.Base(c.cmd.Path), err)
		}
		if err := settle(ctx, 5*time.Millisecond); err != nil {
			return err
		}
	}
}
