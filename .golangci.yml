# make lint runs these on the lines changed since the last release. It runs vet and staticcheck on everything by itself.
version: "2"
run:
  build-tags: [smoke, system, long, compat, deploy, django, dotnet, rust, celery, adapters]
linters:
  default: none
  enable: [bidichk, copyloopvar, durationcheck, errcheck, ineffassign, lll, makezero, misspell, unconvert]
  settings:
    errcheck:
      exclude-functions: # an assertion, which returns the error that it expected
        - (*github.com/queengate/queengate/sdk/conformance.session).fail
    lll:
      line-length: 140
      tab-width: 1
  exclusions:
    presets: [std-error-handling] # Close, Flush, Remove and printing
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
