package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/queengate/queengate/internal/settings/textfile"
)

const (
	// keyFilePatience is how long a command waits at its start for a file that is being replaced.
	keyFilePatience = 2 * time.Second
	keyFilePause    = 50 * time.Millisecond
)

// keyFile is a file with an API key or token that another program may replace. It is read for every request, because
// timestamps miss a quick rewrite and a swapped symbolic link.
type keyFile struct {
	path string
	pipe bool // it can be read only once

	mu   sync.Mutex // guards last
	last string     // stands in while the file is missing or empty; "" once the server has refused it
}

// openKeyFile fails unless the file has a credential, so that a wrong path stops a worker at its start.
func openKeyFile(path string) (*keyFile, error) {
	info, err := os.Stat(path)
	f := &keyFile{path: path, pipe: err == nil && !info.Mode().IsRegular()}
	for deadline := time.Now().Add(keyFilePatience); ; time.Sleep(keyFilePause) {
		if f.last, err = f.read(); err == nil || f.pipe || time.Now().After(deadline) {
			return f, err
		}
	}
}

// read returns the file's credential. Its errors do not quote the contents.
func (f *keyFile) read() (string, error) {
	text, err := textfile.Read(f.path)
	if err != nil {
		return "", fmt.Errorf("key file: %w", err)
	}
	key := strings.TrimSpace(string(text))
	switch {
	case key == "":
		return "", fmt.Errorf("key file: %s is empty", f.path)
	case strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }):
		return "", fmt.Errorf("key file: %s must contain one API key or token and nothing else", f.path)
	}
	return key, nil
}

// current is the token function of a client.
func (f *keyFile) current(context.Context) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pipe {
		return f.last, nil
	}
	key, err := f.read()
	if err == nil {
		f.last = key
	} else if f.last == "" {
		return "", err
	}
	return f.last, nil
}

// refused stops a refused credential from standing in for the file. A client then retries until the file is back.
func (f *keyFile) refused(_ context.Context, key string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last == key && !f.pipe {
		f.last = ""
	}
	return nil
}
