"""What leaves a run: samples and exports, and a site's withdrawal from them."""
