// Package browser lets tests use keel ui in headless Chromium, through https://www.w3.org/TR/webdriver2/.
package browser
