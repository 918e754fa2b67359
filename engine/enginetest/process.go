package enginetest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"

	"github.com/queengate/queengate/client"
)

// process is a running `queengate test-server`. It prints a line when it is ready, and a cluster for each line of input.
type process struct {
	mu     sync.Mutex
	input  io.WriteCloser
	output *json.Decoder
	wait   func() error
}

func startProcess(config string) (*process, error) {
	cmd := exec.Command("queengate", "test-server", "--apply", config)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr, cmd.Start()); err != nil {
		return nil, fmt.Errorf("a Server with Config needs queengate and queenctl on PATH: %w", err)
	}
	p := &process{input: input, output: json.NewDecoder(output)}
	p.wait = sync.OnceValue(func() error {
		err := cmd.Wait()
		switch {
		case err == nil:
			return nil
		case strings.Contains(stderr.String(), `no command "test-server"`):
			return fmt.Errorf("%s is older than 0.12.0; upgrade it", cmd.Path)
		}
		return fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	})
	return p, p.read(new(any))
}

func (p *process) newCluster() (*client.Client, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, _ = io.WriteString(p.input, "\n") // the end of the output reports that it has stopped
	var cluster struct{ URL, Key string }
	if err := p.read(&cluster); err != nil {
		return nil, err
	}
	return client.New(client.Options{URLs: []string{cluster.URL}, Key: cluster.Key})
}

func (p *process) read(line any) error {
	if p.output.Decode(line) == nil {
		return nil
	}
	if err := p.stop(); err != nil {
		return err
	}
	return errors.New("the test server has stopped")
}

func (p *process) stop() error {
	_ = p.input.Close() // fails only if it is closed already
	return p.wait()
}
