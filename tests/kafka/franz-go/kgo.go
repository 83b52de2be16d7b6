// Package franzgotests pins the module whose tests ../test_franz_go.py runs.
package franzgotests

import _ "github.com/twmb/franz-go/pkg/kgo"
