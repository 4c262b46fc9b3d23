"""Support for server-side JavaScript: conversion of values to and from the script worker."""
